package program

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/spec"
)

// Line is a command line from a spec. The first element is an absolute path.
type Line []string

// maxOutput limits the retained output of each stream, in bytes.
const maxOutput = 2000

// Run runs the command as the given user and returns the beginning of its output. It returns an error if the command
// fails or runs longer than limit. The error omits the output, which may contain secrets. Background processes started
// by the command keep running, unless ctx is done or the limit expires first.
func (l Line) Run(
	ctx context.Context, as sysuser.User, limit time.Duration, stdin io.Reader, env ...string,
) (output string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%s timed out after %s", l[0], spec.Duration(limit)))
	defer cancel()
	var stdout, stderr prefixBuffer
	err = Runner{Binaries: Binaries{Dir: filepath.Dir(l[0])}, User: as}.Run(ctx, Command{
		Program: filepath.Base(l[0]), Args: l[1:], Env: env, Stdin: stdin, Stdout: &stdout,
		Line: func(text string) bool {
			_, _ = stderr.Write([]byte(text + "\n"))
			return false
		},
		LeavesProcesses: true, // mail programs send in the background
	})
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return strings.TrimSpace(strings.ToValidUTF8(string(stdout)+string(stderr), "")), err
}

// prefixBuffer is a buffer that discards writes beyond maxOutput bytes.
type prefixBuffer []byte

// Write implements io.Writer.
func (b *prefixBuffer) Write(text []byte) (int, error) {
	*b = append(*b, text[:min(len(text), maxOutput-len(*b))]...)
	return len(text), nil
}
