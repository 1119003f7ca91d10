// Makes the file operations of a process fail or hang below the directory GFS_FAILING_DIRECTORY. Preload it. The file
// GFS_FAILING_CONTROL says what fails now, and counts what has failed (`failing_disks.rs`).
//
// A seccomp filter hands the system calls to a signal handler. Replacing libc's functions would miss the calls that libc
// makes itself, as for `fread` and `readdir`, and those of rustix. The filter needs no root.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <ucontext.h>
#include <unistd.h>

enum operation { OPEN, READ, WRITE, RESIZE, SYNC, STAT, RENAME, REMOVE, LIST, MKDIR, LOCK, SPACE, OPERATIONS };

static volatile struct {
    // A bit for each operation that fails.
    uint32_t operations;
    // The errno; 0 for a hang.
    uint32_t error;
    uint32_t one_in;
    uint32_t calls;
    uint32_t failures[OPERATIONS];
} *control;
static char directory[1024];

// Which arguments of a system call are the descriptor and the path; -1 for none.
static const struct call { long number; enum operation operation; int descriptor, path; } CALLS[] = {
    {SYS_openat, OPEN, 0, 1},
    {SYS_read, READ, 0, -1}, {SYS_pread64, READ, 0, -1}, {SYS_readv, READ, 0, -1}, {SYS_preadv, READ, 0, -1},
    {SYS_sendfile, READ, 1, -1},
    {SYS_write, WRITE, 0, -1}, {SYS_pwrite64, WRITE, 0, -1}, {SYS_writev, WRITE, 0, -1}, {SYS_pwritev, WRITE, 0, -1},
    {SYS_ftruncate, RESIZE, 0, -1}, {SYS_fallocate, RESIZE, 0, -1},
    {SYS_fsync, SYNC, 0, -1}, {SYS_fdatasync, SYNC, 0, -1}, {SYS_sync_file_range, SYNC, 0, -1},
    {SYS_fstat, STAT, 0, -1}, {SYS_newfstatat, STAT, 0, 1}, {SYS_statx, STAT, 0, 1}, {SYS_faccessat, STAT, 0, 1},
    {SYS_renameat, RENAME, 0, 1}, {SYS_renameat2, RENAME, 0, 1}, {SYS_linkat, RENAME, 0, 1},
    {SYS_unlinkat, REMOVE, 0, 1},
    {SYS_getdents64, LIST, 0, -1},
    {SYS_mkdirat, MKDIR, 0, 1},
    {SYS_flock, LOCK, 0, -1}, {SYS_fcntl, LOCK, 0, -1},
    {SYS_statfs, SPACE, -1, 0}, {SYS_fstatfs, SPACE, 0, -1},
#ifdef __x86_64__
    {SYS_open, OPEN, -1, 0}, {SYS_stat, STAT, -1, 0}, {SYS_lstat, STAT, -1, 0}, {SYS_access, STAT, -1, 0},
    {SYS_rename, RENAME, -1, 0}, {SYS_link, RENAME, -1, 0}, {SYS_unlink, REMOVE, -1, 0}, {SYS_rmdir, REMOVE, -1, 0},
    {SYS_mkdir, MKDIR, -1, 0},
#endif
};
#define CALL_COUNT (sizeof CALLS / sizeof *CALLS)
// The handler passes this as the sixth argument, which none of these calls has, and the filter lets the call through.
#define PASS 0x67667321

static int is_in_directory(const struct call *call, const long *arguments) {
    const char *path = call->path < 0 ? NULL : (const char *)arguments[call->path];
    char link[32], target[sizeof directory + 1] = "";
    if (!path || *path != '/') {
        if (call->descriptor < 0) return 0;
        snprintf(link, sizeof link, "/proc/self/fd/%d", (int)arguments[call->descriptor]);
        if (readlink(link, target, sizeof target - 1) < 0) return 0;
        path = target;
    }
    size_t length = strlen(directory);
    return strncmp(path, directory, length) == 0 && (path[length] == '/' || path[length] == 0);
}

// Returns the errno for this call, or 0 if it may run. A hang lasts at most five minutes.
static int choose_error(const struct call *call, const long *arguments) {
    enum operation operation = call->operation;
    if (call->number == SYS_fcntl && (int)arguments[1] != F_SETLK) return 0;
    if (operation == OPEN && arguments[call->path + 1] & O_DIRECTORY) operation = LIST;
    if (!(control->operations >> operation & 1) || !is_in_directory(call, arguments)) return 0;
    uint32_t dice = __sync_fetch_and_add(&control->calls, 1) * 2654435761u >> 16, error = control->error;
    if (dice % control->one_in != 0) return 0;
    __sync_fetch_and_add(&control->failures[operation], 1);
    for (int turn = 0; turn < 30000 && !error && control->operations >> operation & 1; turn++) usleep(10000);
    // libc takes ENOENT for the end of a listing. That would be a wrong answer, and no error.
    return call->number == SYS_getdents64 && error == ENOENT ? EIO : error;
}

static void handle_call(int signal, siginfo_t *info, void *context) {
    mcontext_t *machine = &((ucontext_t *)context)->uc_mcontext;
#ifdef __x86_64__
    greg_t *r = machine->gregs, *result = &r[REG_RAX];
    long a[] = {r[REG_RDI], r[REG_RSI], r[REG_RDX], r[REG_R10], r[REG_R8]};
#else
    unsigned long long *r = machine->regs, *result = &r[0];
    long a[] = {r[0], r[1], r[2], r[3], r[4]};
#endif
    const struct call *call = CALLS;
    while (call->number != info->si_syscall) call++;
    int before = errno, error = choose_error(call, a);
    long done = error ? -1 : syscall(call->number, a[0], a[1], a[2], a[3], a[4], PASS);
    *result = done == -1 ? -(error ? error : errno) : done;
    errno = before;
}

static struct sock_filter filter[1024];
static unsigned short steps;
#define STEP(code, value, if_true, if_false) (filter[steps++] = (struct sock_filter){code, if_true, if_false, value})
#define LOAD(field, half) STEP(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field) + 4 * (half), 0, 0)
#define RETURN(action) STEP(BPF_RET | BPF_K, action, 0, 0)

// Traps only calls from the code of this process. A program that it starts inherits the filter but not the handler, and is
// loaded at other, random addresses.
static int trap_calls_from(struct dl_phdr_info *object, size_t size, void *unused) {
    for (const ElfW(Phdr) *part = object->dlpi_phdr; part < object->dlpi_phdr + object->dlpi_phnum; part++) {
        if (part->p_type != PT_LOAD || !(part->p_flags & PF_X)) continue;
        uint64_t first = object->dlpi_addr + part->p_vaddr, last = first + part->p_memsz;
        for (uint64_t high = first >> 32; high <= last >> 32; high++) {
            LOAD(instruction_pointer, 1);
            STEP(BPF_JMP | BPF_JEQ | BPF_K, high, 0, 4);
            LOAD(instruction_pointer, 0);
            STEP(BPF_JMP | BPF_JGE | BPF_K, high == first >> 32 ? first : 0, 0, 2);
            STEP(BPF_JMP | BPF_JGT | BPF_K, high == last >> 32 ? last : UINT32_MAX, 1, 0);
            RETURN(SECCOMP_RET_TRAP);
        }
    }
    return 0;
}

__attribute__((constructor)) static void install(void) {
    snprintf(directory, sizeof directory, "%s", getenv("GFS_FAILING_DIRECTORY"));
    int file = open(getenv("GFS_FAILING_CONTROL"), O_RDWR);
    control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    unsetenv("LD_PRELOAD");
    LOAD(nr, 0);
    for (size_t at = 0; at < CALL_COUNT; at++) STEP(BPF_JMP | BPF_JEQ | BPF_K, CALLS[at].number, CALL_COUNT - at, 0);
    RETURN(SECCOMP_RET_ALLOW);
    LOAD(args[5], 0);
    STEP(BPF_JMP | BPF_JEQ | BPF_K, PASS, 0, 1);
    RETURN(SECCOMP_RET_ALLOW);
    dl_iterate_phdr(trap_calls_from, NULL);
    RETURN(SECCOMP_RET_ALLOW);
    struct sigaction action = {.sa_sigaction = handle_call, .sa_flags = SA_SIGINFO | SA_NODEFER};
    struct sock_fprog program = {steps, filter};
    if (control == MAP_FAILED || sigaction(SIGSYS, &action, NULL) || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) ||
        prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) {
        perror("can't install the failing disk");
        _exit(1);
    }
}
