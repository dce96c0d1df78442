/* Delays syncs and packets in the kernel, so that programs in any language get the same fault.
 * The compiler must define the delays SYNC_US and PACKET_US, each below a second.
 *
 *   delays PROGRAM ARGUMENTS...
 *     Becomes the program, with its process id as its group id, by which a firewall rule finds its
 *     packets. While the file `delays.PID` exists, each sync is delayed and adds a byte to it.
 *
 *   delays --queue NUMBER
 *     Prints a line, and delays each packet of that netfilter queue. Many kernels lack netem. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netlink.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define MAX_HELD 65536

/* The syncs or packets that wait, in a ring. */
static struct { uint64_t id; int64_t due_us; } held[MAX_HELD];
static size_t first, end;
/* The descriptor at which the kernel reports them. */
static int source;
static uint16_t queue;
static char switch_path[PATH_MAX];

static int64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

static void hold(uint64_t id, int delay_us) {
    if (end - first == MAX_HELD) errx(1, "too many syncs or packets wait");
    held[end % MAX_HELD].id = id;
    held[end++ % MAX_HELD].due_us = now_us() + delay_us;
}

static _Noreturn void serve(void (*receive)(void), void (*release)(uint64_t)) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    for (;;) {
        int64_t now = now_us();
        while (first < end && held[first % MAX_HELD].due_us <= now) release(held[first++ % MAX_HELD].id);
        struct pollfd ready = {source, POLLIN, 0};
        struct timespec wait = {0, 1000 * (held[first % MAX_HELD].due_us - now)};
        if (ppoll(&ready, 1, first < end ? &wait : NULL, NULL) > 0) receive();
    }
}

static void release_sync(uint64_t id) {
    struct seccomp_notif_resp response = {.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    ioctl(source, SECCOMP_IOCTL_NOTIF_SEND, &response);
}

static void receive_sync(void) {
    struct seccomp_notif call = {0};
    /* A call that a signal has interrupted comes again. */
    if (ioctl(source, SECCOMP_IOCTL_NOTIF_RECV, &call)) return;
    int file = open(switch_path, O_WRONLY | O_APPEND);
    if (file < 0) {
        release_sync(call.id);
        return;
    }
    if (write(file, ".", 1) < 0) err(1, "counting a sync");
    close(file);
    hold(call.id, SYNC_US);
}

#define REPORT(call) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF)

static _Noreturn void launch(char **words) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        REPORT(SYS_fsync), REPORT(SYS_fdatasync), REPORT(SYS_sync_file_range), REPORT(SYS_msync), REPORT(SYS_syncfs),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    snprintf(switch_path, sizeof switch_path, "%s.%d", words[0], getpid());
    if (setgid(getpid())) err(1, "setting the group");
    /* A frozen broker would outlive an interrupted measurement. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    source = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (source < 0) err(1, "intercepting syncs, which requires Linux 5.19");
    pid_t child = fork();
    if (child == 0) serve(receive_sync, release_sync);
    if (child > 0) execvp(words[1], words + 1);
    err(1, "starting %s", words[1]);
}

/* Sends the queue a message with one attribute of at most 8 bytes. */
static void send_message(int type, int attribute, const void *value, size_t size) {
    struct { struct nlmsghdr head; struct nfgenmsg target; struct nlattr attribute; char value[8]; } message = {
        .head = {.nlmsg_type = NFNL_SUBSYS_QUEUE << 8 | type, .nlmsg_flags = NLM_F_REQUEST},
        .target = {.res_id = htons(queue)},
        .attribute = {NLA_HDRLEN + size, attribute},
    };
    message.head.nlmsg_len = sizeof message - sizeof message.value + NLA_ALIGN(size);
    memcpy(message.value, value, size);
    if (send(source, &message, message.head.nlmsg_len, 0) < 0) err(1, "writing to the packet queue");
}

static void release_packet(uint64_t id) {
    struct nfqnl_msg_verdict_hdr verdict = {htonl(NF_ACCEPT), id};
    send_message(NFQNL_MSG_VERDICT, NFQA_VERDICT_HDR, &verdict, sizeof verdict);
}

static void receive_packet(void) {
    /* The id comes first, and the rest of the message is discarded. */
    struct { struct nlmsghdr head; struct nfgenmsg target; struct nlattr attribute; uint32_t id; } message;
    if (recv(source, &message, sizeof message, 0) < 0) err(1, "reading the packet queue");
    /* The kernel drops waiting packets when a firewall hook is removed. TCP repeats them. */
    if (message.head.nlmsg_type == NLMSG_ERROR && !memcmp(&message.target, &(int){-ENOENT}, sizeof(int))) return;
    if (message.head.nlmsg_type == NLMSG_ERROR || message.attribute.nla_type != NFQA_PACKET_HDR)
        errx(1, "the packet queue sent an error or an unknown message");
    hold(message.id, PACKET_US);
}

int main(int count, char **words) {
    if (count < 2) errx(2, "the program to start is missing");
    if (count != 3 || strcmp(words[1], "--queue")) launch(words);
    queue = atoi(words[2]);
    source = socket(AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER);
    int buffer_bytes = MAX_HELD * 1024;
    if (setsockopt(source, SOL_SOCKET, SO_RCVBUFFORCE, &buffer_bytes, sizeof buffer_bytes))
        err(1, "opening the packet queue");
    struct nfqnl_msg_config_cmd attach = {.command = NFQNL_CFG_CMD_BIND};
    struct nfqnl_msg_config_params no_contents = {.copy_mode = NFQNL_COPY_META};
    uint32_t length = htonl(MAX_HELD);
    send_message(NFQNL_MSG_CONFIG, NFQA_CFG_CMD, &attach, sizeof attach);
    send_message(NFQNL_MSG_CONFIG, NFQA_CFG_PARAMS, &no_contents, sizeof no_contents);
    send_message(NFQNL_MSG_CONFIG, NFQA_CFG_QUEUE_MAXLEN, &length, sizeof length);
    dprintf(STDOUT_FILENO, "ready\n");
    serve(receive_packet, release_packet);
}
