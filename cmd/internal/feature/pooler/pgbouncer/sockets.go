package pgbouncer

import (
	"fmt"
	"os"
	"runtime"
	"unsafe"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

// sockets uses seccomp to create TCP sockets on behalf of the child processes of one thread.
//
// When a server refuses a connection, as the port of a crashed primary does, PgBouncer rejects every client that begins
// a transaction until a login succeeds. When PgBouncer gets no response at all, as from a lost host, it makes clients
// wait instead. The supervisor therefore creates PgBouncer's TCP sockets itself, with a filter that drops refusals. See
// DESIGN.md.
type sockets struct {
	// calls is the seccomp notification descriptor. It is readable while a child is blocked in socket(2).
	calls *os.File
	log   zerolog.Logger
}

// noSocketFilterMessage is logged if the host does not allow the filter.
const noSocketFilterMessage = "could not filter PgBouncer's sockets: if PostgreSQL crashes, clients are rejected until there is a primary again"

// architectures maps each supported GOARCH to the kernel's audit architecture.
var architectures = map[string]uint32{"amd64": unix.AUDIT_ARCH_X86_64, "arm64": unix.AUDIT_ARCH_AARCH64}

// socketType masks the type of a socket in an argument that also has flags.
const socketType = 0xf

// interceptSockets intercepts the creation of TCP sockets in all child processes that this thread starts from now on.
// The caller must have locked its goroutine to the thread, and must call serve before starting a child and close after
// all have exited. The thread itself can no longer create TCP sockets.
//
// See https://man7.org/linux/man-pages/man2/seccomp_unotify.2.html.
func interceptSockets(log zerolog.Logger) (*sockets, error) {
	const (
		atNumber, atArchitecture, atArguments, argumentSize = 0, 4, 16, 8 // in struct seccomp_data

		load, and   = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_ALU | unix.BPF_AND | unix.BPF_K
		jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		end         = unix.BPF_RET | unix.BPF_K
	)
	program := []unix.SockFilter{
		{Code: load, K: atArchitecture},
		{Code: jumpIfEqual, K: architectures[runtime.GOARCH], Jf: 9},
		{Code: load, K: atNumber},
		{Code: jumpIfEqual, K: unix.SYS_SOCKET, Jf: 7},
		{Code: load, K: atArguments},
		{Code: jumpIfEqual, K: unix.AF_INET, Jt: 1},
		{Code: jumpIfEqual, K: unix.AF_INET6, Jf: 4},
		{Code: load, K: atArguments + argumentSize},
		{Code: and, K: socketType},
		{Code: jumpIfEqual, K: unix.SOCK_STREAM, Jf: 1},
		{Code: end, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: end, K: unix.SECCOMP_RET_ALLOW},
	}
	// The children do not need the capability with which this process filters packets.
	if err := unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0); err != nil {
		return nil, err
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil { // required for a seccomp filter
		return nil, err
	}
	// TSYNC_ESRCH has no effect here, and only serves to exclude Linux before 5.7, which rejects the flag. Such kernels
	// may be unable to let an intercepted call continue, which systemCall.respond needs as its fallback.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})))
	if errno != 0 {
		return nil, fmt.Errorf("seccomp: %w", errno)
	}
	unix.CloseOnExec(int(listener))
	if err := unix.SetNonblock(int(listener), true); err != nil {
		unix.Close(int(listener))
		return nil, err
	}
	return &sockets{os.NewFile(listener, "seccomp"), log}, nil
}

// These are the structs seccomp_notif, seccomp_notif_resp and seccomp_notif_addfd of the kernel.
type (
	systemCall struct {
		id                   uint64
		pid, flags           uint32
		number, architecture uint32
		instruction          uint64
		arguments            [6]uint64
	}
	callResult struct {
		id    uint64
		value int64
		err   int32
		flags uint32
	}
	addedFile struct {
		id                                   uint64
		flags, file, number, descriptorFlags uint32
	}
)

// ioctlAddFile is SECCOMP_IOCTL_NOTIF_ADDFD.
const ioctlAddFile = 0x40182103

// serve creates sockets until close is called.
func (s *sockets) serve() {
	calls, err := s.calls.SyscallConn()
	logged := false
	for err == nil {
		var call systemCall
		var received unix.Errno
		err = calls.Read(func(listener uintptr) bool {
			if n, err := unix.Poll([]unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}, 0); n == 0 || err != nil {
				return false
			}
			_, received = ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call))
			return true
		})
		if err != nil || received != 0 { // the calling process may have exited
			continue
		}
		var failed error
		err = calls.Control(func(listener uintptr) { failed = call.respond(listener) })
		if failed != nil && !logged {
			logged = true
			s.log.Info().Err(failed).Msg(noSocketFilterMessage)
		}
	}
}

func (s *sockets) close() { _ = s.calls.Close() }

// respond gives the caller of socket(2) a socket that ignores refusals. If that fails, the system call continues
// normally.
func (c systemCall) respond(listener uintptr) error {
	result := callResult{id: c.id}
	number, err := c.addSocket(listener)
	if err != nil {
		result.flags = unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
	} else {
		result.value = int64(number)
	}
	_, errno := ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&result))
	if errno == unix.ENOENT { // the process has exited
		return nil
	}
	return err
}

// addSocket installs a socket in the calling process and returns its descriptor there. It does not use
// SECCOMP_ADDFD_FLAG_SEND, which would also complete the system call: with that flag, a signal to the supervisor at the
// wrong moment can make the call return descriptor 0.
func (c systemCall) addSocket(listener uintptr) (number uintptr, err error) {
	socket, err := unix.Socket(int(c.arguments[0]), int(c.arguments[1])|unix.SOCK_CLOEXEC, int(c.arguments[2]))
	if err != nil {
		return 0, err
	}
	defer unix.Close(socket)
	if err := ignoreRefusals(socket); err != nil {
		return 0, err
	}
	number, errno := ioctl(listener, ioctlAddFile, unsafe.Pointer(&addedFile{
		id: c.id, file: uint32(socket), descriptorFlags: uint32(c.arguments[1]) & unix.SOCK_CLOEXEC,
	}))
	if errno != 0 {
		return 0, errno
	}
	return number, nil
}

func ioctl(file uintptr, request uint, argument unsafe.Pointer) (result uintptr, errno unix.Errno) {
	for {
		if result, _, errno := unix.Syscall(unix.SYS_IOCTL, file, uintptr(request), uintptr(argument)); errno != unix.EINTR {
			return result, errno
		}
	}
}

// ignoreRefusals makes the kernel drop the reset that a host sends for a closed port, so that the SYN is retransmitted
// with backoff, starting after a second. Only this packet has the flags RST and ACK and sequence number 0; see
// https://www.rfc-editor.org/rfc/rfc9293#section-3.10.7.1.
func ignoreRefusals(socket int) error {
	const (
		atSequence, atFlags = 4, 13 // in the TCP header, where the filter begins to read
		resetAndACK         = 0x14

		loadByte, loadWord = unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		and, jumpIfEqual   = unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		keep               = unix.BPF_RET | unix.BPF_K
	)
	program := []unix.SockFilter{
		{Code: loadByte, K: atFlags},
		{Code: and, K: resetAndACK},
		{Code: jumpIfEqual, K: resetAndACK, Jf: 3},
		{Code: loadWord, K: atSequence},
		{Code: jumpIfEqual, K: 0, Jf: 1},
		{Code: keep, K: 0},
		{Code: keep, K: 1<<32 - 1},
	}
	return unix.SetsockoptSockFprog(socket, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
		&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
}

// FilterCapability returns CAP_NET_ADMIN if this process has it, and nil otherwise. Recent Linux kernels require this
// capability for attaching a filter to a TCP socket.
func FilterCapability() []uintptr {
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if err := unix.Capget(&header, &sets[0]); err != nil || sets[0].Permitted&(1<<unix.CAP_NET_ADMIN) == 0 {
		return nil
	}
	return []uintptr{unix.CAP_NET_ADMIN}
}
