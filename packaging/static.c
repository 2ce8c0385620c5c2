/* Linked into the static program. */
#include <string.h>
#include <sys/random.h>

/* The C library loads shared libraries for some services in /etc/nsswitch.conf, such as
 * mdns or systemd, and these libraries only work with the version of the C library for which they were built. So this
 * program uses the two services that the static C library contains. */
int __nss_configure_lookup(const char *database, const char *services);

__attribute__((constructor)) static void use_built_in_services(void)
{
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}

/* The crate `getrandom` looks its function up by name, which finds nothing in a static program. It would then need
 * /dev/urandom, which a chroot can lack. The crate's own option would drop that fallback for kernels without the call. */
void *__real_dlsym(void *handle, const char *name);

void *__wrap_dlsym(void *handle, const char *name)
{
    return strcmp(name, "getrandom") == 0 ? (void *)getrandom : __real_dlsym(handle, name);
}
