package wal

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/ramhq/ram/pg/base/strictjson"
)

// Exit codes of the client. PostgreSQL treats a code above 128 like termination by a signal: the PostgreSQL process
// that ran the command exits instead of retrying it. See
// https://www.postgresql.org/docs/current/continuous-archiving.html.
const (
	exitOK = 0
	// exitFailed makes PostgreSQL retry archive_command. For restore_command it means that the file does not exist.
	exitFailed = 1
	exitFatal  = 255
)

const (
	dialTimeout = 5 * time.Second
	// With --strict, the client retries every retryInterval for up to retryTimeout.
	retryTimeout  = time.Minute
	retryInterval = 500 * time.Millisecond
)

// PushVia implements archive_command. It sends a request to archive file to the ramd listening on socket, and returns
// the exit code: 0 on success, 255 if the server is shutting down, and 1 otherwise. An error is written to stderr as
// one line, which appears in the PostgreSQL log.
func PushVia(socket, file string, stderr io.Writer) int {
	resp, err := client{socket, responseTimeout}.exchange(request{V: protocolVersion, Op: opPush, File: file}, nil)
	switch {
	case err != nil:
		printError(stderr, "push", file, err.Error()+"; PostgreSQL keeps the file and will try again")
		return exitFailed
	case resp.Code == codeOK:
		return exitOK
	case resp.Code == codeStopping:
		printError(stderr, "push", file, resp.Error)
		return exitFatal
	}
	printError(stderr, "push", file, resp.Error)
	return exitFailed
}

// FetchVia implements restore_command. It fetches an archived file through the ramd listening on socket, writes it to
// the path to, and returns the exit code. If the archive does not contain the file, which is normal, it returns 1 and
// prints nothing. A segment with a switchpoint is also stored beside to, under the earlier timeline's name.
//
// Any other failure is printed to stderr. If strict is false, FetchVia then returns 1, as for a missing file. If strict
// is true, it retries for a minute and then returns 255, which stops the server.
func FetchVia(socket, file, to string, strict bool, stderr io.Writer) int {
	printed := ""
	for end := time.Now().Add(retryTimeout); ; time.Sleep(retryInterval) {
		resp, err := client{socket, responseTimeout}.exchange(request{V: protocolVersion, Op: opFetch, File: file},
			func(content io.Reader) error {
				return writeFile(to, content)
			})
		reason := resp.Error
		switch {
		case err != nil:
			reason = err.Error()
		case resp.Code == codeOK:
			// The requested file has been delivered, so a failure here is only reported.
			if err := completeEarlierTimelines(file, to); err != nil {
				printError(stderr, "fetch", file, "could not store the segment for the timelines that end in it: "+err.Error())
			}
			return exitOK
		case resp.Code == codeMissing:
			return exitFailed
		}
		if !strict {
			printError(stderr, "fetch", file, reason)
			return exitFailed
		}
		if reason != printed {
			printError(stderr, "fetch", file, reason+"; retrying")
			printed = reason
		}
		if time.Now().After(end) {
			printError(stderr, "fetch", file, reason+"; recovery stops, because the end of the WAL cannot be "+
				"determined: start the server again when the archive can be reached")
			return exitFatal
		}
	}
}

func printError(stderr io.Writer, op, file, reason string) {
	fmt.Fprintf(stderr, "ramd wal %s: %s: %s\n", op, file, reason)
}

// client sends requests to ramd. It fails if it receives nothing within its timeout.
type client struct {
	socket  string
	timeout time.Duration
}

// exchange sends a request and waits for the final response. On success it calls content, if not nil, with the bytes
// that follow the response.
func (c client) exchange(r request, content func(io.Reader) error) (response, error) {
	conn, err := net.DialTimeout("unix", c.socket, dialTimeout)
	if err != nil {
		return response{}, fmt.Errorf("cannot connect to ramd, is it running? (%w)", err)
	}
	defer conn.Close()
	if err := send(conn, r); err != nil {
		return response{}, fmt.Errorf("send the request to ramd: %w", err)
	}
	lines := bufio.NewReader(conn)
	for {
		resp, err := c.receive(conn, lines)
		if errors.Is(err, strictjson.ErrNewer) {
			return response{}, fmt.Errorf("the response was %w: restart ramd, so that it runs the installed version", err)
		}
		if err != nil {
			return response{}, fmt.Errorf("no response from ramd, which was stopped or is unresponsive: %w", err)
		}
		if resp.Code == codeWait {
			// This is a keepalive: ramd is still working on the request.
			continue
		}
		if resp.Code == codeOK && content != nil {
			if err := conn.SetReadDeadline(time.Now().Add(3 * sendTimeout)); err != nil {
				return response{}, err
			}
			return resp, content(&exactReader{lines, resp.Size})
		}
		return resp, nil
	}
}

func (c client) receive(conn net.Conn, lines *bufio.Reader) (response, error) {
	if err := conn.SetReadDeadline(time.Now().Add(c.timeout)); err != nil {
		return response{}, err
	}
	line, err := lines.ReadBytes('\n')
	if err != nil {
		return response{}, err
	}
	var resp response
	return resp, strictjson.Decode(line, &resp)
}

// exactReader reads a fixed number of bytes. It returns io.ErrUnexpectedEOF if the input is shorter.
type exactReader struct {
	from io.Reader
	left int64
}

func (e *exactReader) Read(p []byte) (int, error) {
	if e.left == 0 {
		return 0, io.EOF
	}
	n, err := e.from.Read(p[:min(int64(len(p)), e.left)])
	e.left -= int64(n)
	if err == io.EOF && e.left > 0 {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// writeFile writes a temporary file next to the path and renames it.
func writeFile(to string, in io.Reader) error {
	temp := to + ".ram-tmp"
	if err := os.Remove(temp); err != nil && !os.IsNotExist(err) {
		return err
	}
	out, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(temp) // has no effect after the rename
	_, err = io.Copy(out, in)
	if err := cmp.Or(err, out.Close()); err != nil {
		return err
	}
	return os.Rename(temp, to)
}
