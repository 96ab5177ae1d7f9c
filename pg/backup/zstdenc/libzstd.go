//go:build libzstd

package zstdenc

/*
#cgo CFLAGS: -D_GNU_SOURCE
#cgo LDFLAGS: -lzstd
#include <pthread.h>
#include <zstd.h>

// With cgo, the C library creates all threads of the program, and gives each a stack as large as "ulimit -s". Those
// stacks count against the spec evaluator's RLIMIT_DATA, and against the host's limit if it does not overcommit memory.
// Goroutines have their own stacks, and libzstd needs little. See pthread_setattr_default_np(3).
__attribute__((constructor)) static void limit_thread_stacks(void) {
	pthread_attr_t attributes;
	pthread_attr_init(&attributes);
	pthread_attr_setstacksize(&attributes, 512 << 10);
	pthread_setattr_default_np(&attributes);
	pthread_attr_destroy(&attributes);
}
*/
import "C"

import (
	"errors"
	"runtime"
	"unsafe"
)

// Library returns the name and version of the C library that compresses.
func Library() string { return "libzstd " + C.GoString(C.ZSTD_versionString()) }

// An Encoder is expensive to create, and is not safe for concurrent use.
//
// See https://facebook.github.io/zstd/zstd_manual.html.
type Encoder struct {
	context *C.ZSTD_CCtx
	// frame has room for content that does not compress, which the callers' buffers then do not need.
	frame []byte
}

// New returns an Encoder. Its memory is freed once it is unreachable.
func New() (*Encoder, error) {
	e := &Encoder{context: C.ZSTD_createCCtx()}
	if e.context == nil {
		return nil, errors.New("libzstd: out of memory")
	}
	runtime.AddCleanup(e, func(context *C.ZSTD_CCtx) { C.ZSTD_freeCCtx(context) }, e.context)
	return e, errors.Join(
		errorOf(C.ZSTD_CCtx_setParameter(e.context, C.ZSTD_c_compressionLevel, 1)),
		errorOf(C.ZSTD_CCtx_setParameter(e.context, C.ZSTD_c_checksumFlag, 1)),
	)
}

// AppendFrame appends one frame to dst. The content must not be empty.
func (e *Encoder) AppendFrame(dst, content []byte) ([]byte, error) {
	defer runtime.KeepAlive(e) // the cleanup must not free a context that is in use
	contentSize := C.size_t(len(content))
	bound := C.ZSTD_compressBound(contentSize)
	if len(e.frame) < int(bound) {
		e.frame = make([]byte, bound)
	}
	size := C.ZSTD_compress2(e.context, unsafe.Pointer(&e.frame[0]), bound, unsafe.Pointer(&content[0]), contentSize)
	if err := errorOf(size); err != nil {
		return nil, err
	}
	return append(dst, e.frame[:size]...), nil
}

// errorOf returns the error that a result of libzstd stands for, or nil.
func errorOf(result C.size_t) error {
	if C.ZSTD_isError(result) == 0 {
		return nil
	}
	return errors.New("libzstd: " + C.GoString(C.ZSTD_getErrorName(result)))
}
