//go:build linux

// Program slowdisk becomes the server in $SLOWDISK_PROGRAM, and replaces its syncs with delays. The files "log-delay" and
// "store-delay" in the working directory have the delays in milliseconds, and can change at any time.
//
// The kernel passes only the syncs to a child process (seccomp_unotify), so all other work runs at full speed. No sync
// reaches the disk, so servers on one machine do not disturb each other.
package main

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These have the layouts of the kernel's seccomp_notif and seccomp_notif_resp.
type notification struct {
	id        uint64
	thread    uint32
	_         [5]uint32
	arguments [6]uint64
}

type response struct {
	id uint64
	_  [2]uint64
}

// The child's descriptor for the notifications.
const listener = 3

// A filter belongs to a thread.
func init() { runtime.LockOSThread() }

func main() {
	if len(os.Args) == 1 {
		serveSyncs()
	}
	const jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		log.Fatal(err)
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	descriptor, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		log.Fatal("slow disks need Linux 5.19 or later: ", errno)
	}
	child := exec.Command(os.Args[0])
	child.ExtraFiles = []*os.File{os.NewFile(descriptor, "syncs")}
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := child.Start(); err != nil {
		log.Fatal(err)
	}
	// The disks and the relays must not wait for the servers.
	unix.Setpriority(unix.PRIO_PROCESS, 0, 10)
	os.Args[0] = os.Getenv("SLOWDISK_PROGRAM")
	log.Fatal(unix.Exec(os.Args[0], os.Args, os.Environ()))
}

func serveSyncs() {
	runtime.UnlockOSThread()
	for {
		var sync notification
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&sync))); errno != 0 {
			continue // A signal has interrupted one of the two sides.
		}
		setting := "store-delay"
		if path, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", sync.thread, sync.arguments[0])); strings.Contains(path, "/wal") {
			setting = "log-delay"
		}
		if delay(setting) == 0 {
			sync.complete()
			continue
		}
		go func() {
			for began, rest := time.Now(), delay(setting); rest > 0; rest = delay(setting) - time.Since(began) {
				time.Sleep(min(rest, 100*time.Millisecond))
			}
			sync.complete()
		}()
	}
}

func (sync notification) complete() {
	// This fails only if the server has been killed.
	unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response{id: sync.id})))
}

// delay returns 0 if the file does not exist.
func delay(setting string) time.Duration {
	text, _ := os.ReadFile(setting)
	millis, _ := strconv.Atoi(string(text))
	return time.Duration(millis) * time.Millisecond
}
