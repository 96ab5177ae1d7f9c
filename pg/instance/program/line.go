package program

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"
)

// Line is a program that a spec names, with its arguments. The first element is an absolute path.
type Line []string

// maxOutput is how many bytes of its output are kept.
const maxOutput = 2000

// Run runs the program as a user, for some time at most, and returns the beginning of what it has written. The error has nothing of
// that, because the output may have secrets. Processes that it leaves behind go on, unless ctx or the time has ended.
func (l Line) Run(ctx context.Context, as User, limit time.Duration, stdin io.Reader, env ...string) (output string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%s took longer than %s, and was ended", l[0], limit))
	defer cancel()
	var stdout, stderr beginning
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

// beginning keeps the beginning of what is written to it.
type beginning []byte

// Write implements io.Writer.
func (b *beginning) Write(text []byte) (int, error) {
	*b = append(*b, text[:min(len(text), maxOutput-len(*b))]...)
	return len(text), nil
}
