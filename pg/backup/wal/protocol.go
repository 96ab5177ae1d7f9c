package wal

import (
	"encoding/json"
	"fmt"
	"net"
	"time"
)

// request is the single JSON line that a client sends on a connection.
type request struct {
	V    int    `json:"v"`
	Op   string `json:"op"`
	File string `json:"file"`
}

// response is a JSON line from the service. Any number of codeWait responses may precede the final one. A
// successful fetch response is followed by Size bytes of content.
type response struct {
	Code  code   `json:"code"`
	Error string `json:"error,omitempty"`
	Size  int64  `json:"size,omitempty"`
}

type code string

const (
	opPush  = "push"
	opFetch = "fetch"

	// codeWait means that the service is still working on the request.
	codeWait code = "wait"
	codeOK   code = "ok"
	// codeMissing means that the archive does not have the file.
	codeMissing code = "missing"
	// codeFailed means that PostgreSQL should retry.
	codeFailed code = "failed"
	// codeStopping means that PostgreSQL's archiver should exit.
	codeStopping code = "stopping"
	// codeRejected means that the request is invalid or not allowed.
	codeRejected code = "refused"
)

const (
	// protocolVersion is the version of the client's requests. The client is the installed program, which may be older
	// than the running ramd, so the service also accepts all earlier versions.
	protocolVersion = 1
	// requestLimit is the maximum length of a request in bytes, and requestTimeout the maximum
	// time to receive it.
	requestLimit   = 4096
	requestTimeout = 5 * time.Second
	// The service sends codeWait every keepaliveInterval while it processes a request. A client times out if it
	// receives nothing for responseTimeout.
	keepaliveInterval = 3 * time.Second
	responseTimeout   = 20 * time.Second
	// sendTimeout is the write timeout.
	sendTimeout = 20 * time.Second
	// maxSocketPath is the maximum length in bytes of a Unix socket path on Linux. See
	// https://man7.org/linux/man-pages/man7/unix.7.html.
	maxSocketPath = 107
)

// send writes a value as one line of JSON.
func send(conn net.Conn, v any) error {
	if err := conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	return json.NewEncoder(conn).Encode(v)
}

// checkSocketPath returns an error if a path is too long for a socket.
func checkSocketPath(path string) error {
	if len(path) > maxSocketPath {
		return fmt.Errorf("the path of the WAL socket has %d bytes, but only %d are possible: %s; "+
			"give ramd a shorter --data-dir", len(path), maxSocketPath, path)
	}
	return nil
}
