# One row for each place in `crates/doctor/src/checks` that adds a finding. `remedies.rs` runs the steps of `trouble`, waits for a
# finding of `check` that contains `text`, runs the steps of `remedy`, and waits until the finding and all problems have ended.
# A `variant` is a further remedy of a finding. `elsewhere` names a test that does the same with a larger setup.
#
#   start N|PROGRAMS FLAGS, start-with-key N     N members m0, m1, ...; or a list such as `quorate,3.5.1`
#   add-learner FLAGS, promote M, replace M      M is the number of a member
#   lead M                                       moves the leadership, which prevents a handover for ten minutes
#   cut M, delay M, lower-mtu M, heal            the network between the members
#   kill M, stop M, spawn M FLAGS, restart M FLAGS    only `restart` waits until the member is ready
#   unset M FLAG, wrap M COMMAND, upgrade M      for the next start
#   failpoint M NAME [TERMS]                     sets or clears it
#   issue NAME DAYS                              writes NAME.crt and NAME.key, signed by ca.crt
#   doctor FLAGS                                 replaces the doctor's flags
#   follow                                       runs the command of the finding
#   background COMMAND, end-background
#
# Any other line is a script for the shell in $DIR, and is repeated until it succeeds. `ctl` is `quoratectl` for m0. $CLIENTn,
# $PEERn, $LISTENn, $HOMEn and $DATAn are the addresses and folders of a member, and $FREEn are unused addresses.

- check: unreachable
  text: No member responds
  trouble: |
    start 1
    kill 0
  remedy: restart 0

- check: unreachable
  text: wait for a restore
  elsewhere: process/tests/process/backups/empty_members.rs an_empty_member_waits_beside_its_backup_and_stays_live

- check: unreachable
  text: is a learner
  trouble: |
    start 1
    add-learner
    ctl user add root:pw && ctl user grant-role root root && ctl auth enable
    doctor --user=root:pw --endpoints=$CLIENT1
  remedy: doctor --user=root:pw --endpoints=$CLIENT1,$CLIENT0

- check: quorum
  text: has no quorum
  trouble: |
    start 2
    kill 1
  remedy: restart 1

- check: quorum
  text: the last copy
  trouble: |
    start 1
    rm -r $DATA0/member/wal
  remedy: |
    ctl snapshot save last.db
    kill 0
    rm -r $DATA0 && quorateutl snapshot restore last.db --data-dir=$DATA0 --name=m0 --initial-cluster=m0=$PEER0 --initial-advertise-peer-urls=$PEER0
    restart 0

- check: voters
  text: if one member fails
  trouble: start 2
  remedy: |
    add-learner
    promote 2

- check: learner
  text: has no vote
  trouble: |
    start 1
    add-learner
  remedy: follow

- check: member-lists
  elsewhere: interop/tests/interop/moving_in.rs the_doctor_finds_misled_members_and_its_command_corrects_them

- check: member-down
  text: does not respond
  trouble: |
    start 3
    kill 2
  remedy: restart 2

- check: member-down
  text: has not started
  trouble: |
    start 1
    ctl member add new --learner --peer-urls=http://$FREE0
  remedy: ctl member remove $(ctl member list | grep unstarted | cut -d, -f1)

- check: member-down
  text: is cut off
  trouble: |
    start 3
    lead 0
    ctl user add root:pw && ctl user grant-role root root && ctl auth enable
    doctor --user=root:pw --endpoints=$CLIENT0
    cut 2
  remedy: heal

- check: stalled
  text: m2 runs, but
  trouble: |
    start 3
    lead 0
    cut 2
  remedy: heal

- check: peer-connection
  text: cannot open new connections
  trouble: |
    start 3
    lead 0
    lower-mtu 2
  remedy: heal

- check: slow-link
  text: is slow or broken
  trouble: |
    start 2
    doctor --endpoints=$CLIENT0 --threshold round-trip-seconds=0.1
    delay 1
  remedy: heal

- check: slow-disk
  text: The disk of m0
  trouble: |
    start 1 --unsafe-no-fsync=false
    doctor --endpoints=$CLIENT0 --threshold sync-seconds=2
    failpoint 0 diskSync sleep(1100)
  remedy: failpoint 0 diskSync

- check: elections
  text: changes often
  trouble: |
    start 2
    lead 0
    doctor --endpoints=$CLIENT0 --threshold elections=2
    quoratectl doctor --endpoints=$CLIENT0 | grep voting
    restart 0
    lead 0
    restart 0
    lead 0
    restart 0
  remedy: |
    kill 1
    spawn 0 --election-timeout=2000
    restart 1 --election-timeout=2000

- check: handover
  text: another member should lead
  trouble: |
    start 1
    add-learner --leader-priority=1
    promote 1
  remedy: restart 0 --leader-priority=1

- check: unexamined
  text: cannot be examined from here
  trouble: |
    start 2
    restart 1 --advertise-client-urls=http://$FREE0
    ctl user add ann:pw && ctl user add root:pw && ctl user grant-role root root && ctl auth enable
    doctor --user=ann:pw --endpoints=$CLIENT0
  remedy: doctor --user=ann:pw --endpoints=$CLIENT0,$CLIENT1

- check: unexamined
  text: were not examined
  trouble: |
    start 1
    ctl user add ann:pw && ctl user add root:pw && ctl user grant-role root root && ctl auth enable
    doctor --user=ann:pw --endpoints=$CLIENT0
  remedy: doctor --user=root:pw --endpoints=$CLIENT0

- check: client-port
  text: only reached through a peer
  trouble: |
    start 2
    restart 1 --advertise-client-urls=http://$FREE0
  remedy: restart 1 --advertise-client-urls=http://$CLIENT1

- check: damage
  text: without --repair=off
  trouble: |
    start 2
    ctl put key marked
    stop 1
    restart 1 --repair=off
    grep -aboH marked $DATA1/member/store/* | (IFS=: read file offset rest && printf x | dd of=$file bs=1 seek=$offset conv=notrunc)
    quoratectl --endpoints=$CLIENT1 endpoint hashkv; true
  remedy: restart 1 --repair=all

- check: damage
  text: has lost its log
  trouble: |
    start 3
    lead 0
    ctl user add root:pw && ctl user grant-role root root && ctl auth enable
    doctor --user=root:pw --endpoints=$CLIENT2
    rm -r $DATA2/member/wal
  remedy: |
    doctor --user=root:pw --endpoints=$CLIENT2,$CLIENT0
    quoratectl doctor --user=root:pw --endpoints=$CLIENT2,$CLIENT0 | grep 'm2 has damaged data'
    restart 2 --initial-cluster-state=auto

- check: repairs
  text: has repaired damage
  trouble: |
    start 2
    ctl put key marked
    stop 1
    restart 1
    grep -aboH marked $DATA1/member/store/* | (IFS=: read file offset rest && printf x | dd of=$file bs=1 seek=$offset conv=notrunc)
    quoratectl --endpoints=$CLIENT1 endpoint hashkv; true
  remedy: |
    wrap 1 env QUORATE_LIMITS=SCRUB_DELAY=1
    restart 1
    curl -s $CLIENT1/metrics | grep 'quorate_repairs_total.*records.* [1-9]'

# The members are restored from different snapshots. Two members have no majority that could repair this.
- check: divergence
  elsewhere: interop/tests/interop/corruption.rs the_doctor_reports_a_difference_until_the_member_is_removed

- check: divergence
  variant: true
  text: alarm disarm
  trouble: |
    start 1
    curl -sf $CLIENT0/v3/maintenance/alarm -d '{"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": 1}'
  remedy: ctl alarm disarm

- check: old-copies
  text: store.damaged
  trouble: |
    start 1
    mkdir $DATA0/member/store.damaged
  remedy: rmdir $DATA0/member/store.damaged

- check: v2-keys
  text: no longer served
  trouble: |
    start 3.5.1 --enable-v2
    curl -sf -X PUT $CLIENT0/v2/keys/key -d value=1
    stop 0
    upgrade 0
    unset 0 --enable-v2
    restart 0 --enable-v2=false --v2-deprecation=write-only-drop-data
  remedy: rm $DATA0/member/v2-keys.json

- check: releases
  text: different releases
  trouble: start quorate,3.7.5
  remedy: |
    stop 1
    upgrade 1
    restart 1

- check: settings
  text: different quotas
  trouble: |
    start 2
    restart 1 --quota-backend-bytes=1GB
  remedy: restart 1 --quota-backend-bytes=2GiB

- check: settings
  text: differ in --max-txn-ops
  trouble: |
    start 2
    restart 1 --max-txn-ops=7
  remedy: restart 0 --max-txn-ops=7

- check: unknown-keys
  text: max-txn-op
  trouble: |
    start 1
    printf 'name: m0\ndata-dir: $DATA0\nlisten-client-urls: http://$CLIENT0\nadvertise-client-urls: http://$CLIENT0\n' >quorate.yml
    printf 'listen-peer-urls: http://$LISTEN0\nmax-txn-op: 1\n' >>quorate.yml
    restart 0 --config-file=$DIR/quorate.yml
  remedy: |
    grep -v max-txn-op quorate.yml >new.yml && mv new.yml quorate.yml
    restart 0

- check: folder
  elsewhere: process/tests/process/production/worst_day.rs a_removed_host_stays_out_until_the_operator_takes_the_way_back

- check: quota
  text: alarm disarm
  trouble: |
    start 1
    curl -sf $CLIENT0/v3/maintenance/alarm -d '{"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": 1}'
  remedy: follow

- check: quota
  variant: true
  elsewhere: process/tests/process/doctor.rs the_remedies_for_a_full_store_of_etcd_end_the_alarm

- check: disk-space
  text: too little free space
  trouble: start 1 --quota-backend-bytes=1000000000000000
  remedy: restart 0 --quota-backend-bytes=100MB

- check: compaction
  text: Nothing compacts
  trouble: |
    start 1
    for value in 1 2 3 4; do ctl put key $value; done
    doctor --endpoints=$CLIENT0 --threshold old-revisions=2,compaction-seconds=0
  remedy: follow

- check: noisy-client
  elsewhere: process/tests/process/doctor.rs a_nearly_full_store_no_compaction_and_a_noisy_client

- check: limit
  text: rejects all requests
  trouble: |
    start 1
    ctl put __quorate/limits/address/127.0.0.1 request-rate=0
  remedy: follow

- check: limit
  elsewhere: process/tests/process/tenants.rs a_limit_counts_present_values_and_writes_in_progress

- check: freeze
  text: is frozen
  trouble: |
    start 1
    ctl put __quorate/frozen/move//a/ moved
  remedy: follow

- check: overload
  text: were overloaded
  trouble: |
    start 1 --memory-budget=16MiB
    for key in $(seq 400); do printf 'watch %050000d\n' $key; done >watches
    background quoratectl --endpoints=$CLIENT0 watch --interactive <watches
  remedy: |
    end-background
    restart 0 --memory-budget=1GiB

- check: audit-log
  text: rejects all writes
  trouble: |
    ln -s /dev/full audit.log
    start 1 --audit-log=$DIR/audit.log --audit-log-on-error=reject
    ctl put key value; true
  remedy: rm audit.log

- check: connections
  text: accepts no new clients
  trouble: |
    start 2
    wrap 1 prlimit --nofile=200
    restart 1
    printf 'POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: 33\r\n\r\n{"create_request":{"key":"YQ=="}}' >watch
    echo 'for count in $(seq 160); do exec {socket}<>/dev/tcp/${1/://}; cat watch >&$socket; done; exec sleep 600' >connect
    background bash connect $CLIENT1
  remedy: end-background

- check: backup
  text: No recent backup
  trouble: start 1
  remedy: ctl snapshot save backup.db

- check: backup
  text: lacks the last
  trouble: |
    touch backup
    start 1 --backup-to=$DIR/backup --backup-interval=100ms --wait-for-restore=false
    doctor --endpoints=$CLIENT0 --threshold backup-seconds=2
  remedy: rm backup

- check: backup
  text: recently reported an error
  trouble: |
    touch file
    start 1 --backup-to=$DIR/file --wait-for-restore=false
  remedy: restart 0 --backup-to=$DIR/backup

- check: backup-folder
  elsewhere: process/tests/process/backups/folders.rs a_missing_folder_gets_no_backup_until_the_printed_command_accepts_it

- check: backup-key
  text: can read all values
  trouble: |
    start 1
    wrap 0 env AWS_ENDPOINT_URL=http://$FREE0 AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b
    restart 0 --backup-to=s3://backups
  remedy: |
    [ -s backup.pub ] || quorate backup keygen backup.key >backup.pub
    restart 0 --backup-public-key-file=$DIR/backup.pub

- check: revision
  elsewhere: process/tests/process/floor.rs a_member_of_etcd_prevents_the_raise_unless_it_comes_later

- check: revision
  elsewhere: process/tests/process/floor.rs a_wrong_clock_adds_a_billion_and_the_doctor_names_it

- check: earlier-backup
  elsewhere: process/tests/process/production/worst_day.rs an_empty_cluster_does_not_hide_its_backup

- check: lost-writes
  elsewhere: process/tests/process/revisions.rs a_forced_member_reports_the_writes_in_its_backup

- check: shared-backup
  elsewhere: process/tests/process/production/slips.rs both_doctors_report_a_host_that_returns_after_a_recovery

- check: clock
  text: of this computer
  trouble: |
    start 1
    failpoint 0 wallClock return("-3600000")
  remedy: failpoint 0 wallClock

- check: clock
  text: The clock of m1
  trouble: |
    start 2
    failpoint 1 wallClock return("-30000")
  remedy: failpoint 1 wallClock

- check: other-cluster
  text: serves another cluster
  trouble: |
    start 2
    background quorate --data-dir=other --listen-client-urls=http://$FREE0 --advertise-client-urls=http://$FREE0 --listen-peer-urls=http://$FREE1
    restart 1 --advertise-client-urls=http://$FREE0
  remedy: restart 1 --advertise-client-urls=http://$CLIENT1

- check: other-cluster
  text: keep connecting
  trouble: |
    start 1
    echo --name=x --initial-cluster=x=http://$FREE1,y=$PEER0 --initial-cluster-token=other --initial-advertise-peer-urls=http://$FREE1 >flags
    background quorate $(cat flags) --listen-client-urls=http://$FREE0 --advertise-client-urls=http://$FREE0 --listen-peer-urls=http://$FREE1
  remedy: end-background

- check: initial-cluster
  text: a cluster of its own
  trouble: |
    start 1
    restart 0 --initial-cluster=m0=$PEER0,other=http://$FREE0
  remedy: restart 0 --initial-cluster=m0=$PEER0

- check: authentication
  text: is disabled
  trouble: |
    echo pw >password
    start 1
    restart 0 --root-password-file=$DIR/password
    ctl --user=root:pw auth disable
  remedy: |
    follow
    doctor --user=root:pw --endpoints=$CLIENT0

- check: open-ports
  text: can read or change
  trouble: |
    start 1
    printf 'name: m0\ndata-dir: $DATA0\nlisten-peer-urls: http://$LISTEN0\nadvertise-client-urls: http://$CLIENT0\n' >quorate.yml
    echo listen-client-urls: http://$CLIENT0 | sed s/127.0.0.1/0.0.0.0/ >>quorate.yml
    restart 0 --config-file=$DIR/quorate.yml
  remedy: |
    ctl user add root:pw && ctl user grant-role root root && ctl auth enable
    doctor --user=root:pw --endpoints=$CLIENT0

- check: certificate
  text: expires in 7 days
  trouble: |
    issue server 7
    start 1 --cert-file=$DIR/server.crt --key-file=$DIR/server.key
  remedy: issue server 90

- check: certificate
  variant: true
  text: Delete this generated file
  trouble: |
    issue old 7
    start 1
    mkdir -p $DATA0/fixtures/client && cd $DATA0/fixtures/client && cp $DIR/old.crt cert.pem && cp $DIR/old.key key.pem
    restart 0 --auto-tls --listen-client-urls=http://$CLIENT0,https://$FREE0
  remedy: |
    rm $DATA0/fixtures/client/cert.pem
    restart 0

- check: certificate
  text: cannot open a TLS connection
  trouble: |
    issue server 0
    start 2
    restart 1 --listen-client-urls=https://$CLIENT1 --advertise-client-urls=https://$CLIENT1 --cert-file=$DIR/server.crt --key-file=$DIR/server.key
    doctor --endpoints=http://$CLIENT0 --cacert=ca.crt
  remedy: issue server 90

- check: client-certificate
  text: expires in 7 days
  trouble: |
    issue server 90
    issue ann 7
    start 1
    restart 0 --listen-client-urls=http://$CLIENT0,https://$FREE0 --cert-file=$DIR/server.crt --key-file=$DIR/server.key --trusted-ca-file=$DIR/ca.crt
    background quoratectl watch key --endpoints=https://$FREE0 --cacert=ca.crt --cert=ann.crt --key=ann.key
  remedy: |
    issue ann 90
    end-background
    background quoratectl watch key --endpoints=https://$FREE0 --cacert=ca.crt --cert=ann.crt --key=ann.key

- check: shared-ca
  text: bypass all roles
  trouble: |
    start 1 --trusted-ca-file=$DIR/ca.crt --peer-trusted-ca-file=$DIR/ca.crt
    ctl user add root:pw && ctl user grant-role root root && ctl auth enable
    doctor --user=root:pw --endpoints=$CLIENT0
  remedy: restart 0 --peer-cert-allowed-cn=member

- check: cluster-key
  text: cannot read its cluster key
  trouble: |
    start-with-key 1
    echo damaged >$HOME0/key.pem
  remedy: cp key.pem $HOME0

- check: cluster-key
  text: A rotation
  trouble: |
    start-with-key 1
    quorateutl cluster-key add $HOME0/key.pem
  remedy: |
    quorateutl cluster-key switch $HOME0/key.pem && quorateutl cluster-key finish $HOME0/key.pem
    quorateutl cluster-key client $HOME0/key.pem root --out keyed --replace

- check: old-key
  text: still works at m1
  trouble: |
    start-with-key 2
    quorateutl cluster-key add key.pem && quorateutl cluster-key switch key.pem && cp key.pem $HOME1
    quorateutl cluster-key finish key.pem && cp key.pem $HOME0
    quorateutl cluster-key client key.pem root --out keyed --replace
  remedy: cp key.pem $HOME1
