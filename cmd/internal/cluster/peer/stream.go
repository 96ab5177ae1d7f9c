package peer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/strictjson"
)

const streamProtocol = "ram-stream"

// StreamFunc serves a stream, which is closed when the function returns or ctx is done. The client receives no status,
// so the stream's own protocol must signal completion and errors.
type StreamFunc func(ctx context.Context, stream io.ReadWriteCloser)

// HandleStream registers a handler that opens a stream at path. Only members may call it. If accept returns an error,
// the call is rejected.
func HandleStream[In any](s *Server, path string, accept func(context.Context, In) (StreamFunc, error)) {
	s.http.Handle("POST "+path, admit(path, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in In
		if err := decodeAll(r.Body, &in); err != nil {
			api.WriteError(w, api.Errorf(http.StatusBadRequest, "request body: %s", err))
			return
		}
		serve, err := accept(r.Context(), in)
		if err != nil {
			api.WriteError(w, err)
			return
		}
		serveUpgraded(w, r, streamProtocol, serve)
	})))
}

// decodeAll reads r to its end, and decodes the JSON value in it.
func decodeAll(r io.Reader, v any) error {
	text, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return strictjson.Decode(text, v)
}

// serveUpgraded switches the connection of a request to another protocol, and serves it.
func serveUpgraded(w http.ResponseWriter, r *http.Request, protocol string, serve StreamFunc) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		api.WriteError(w, err)
		return
	}
	defer conn.Close()
	defer context.AfterFunc(r.Context(), func() { conn.Close() })()
	// Clear the HTTP server's request deadline. TCP keepalives detect the loss of the other host.
	if conn.SetDeadline(time.Time{}) != nil {
		return
	}
	if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n",
		protocol); err != nil {
		return
	}
	serve(r.Context(), struct {
		io.Reader
		io.WriteCloser
	}{buffered, conn})
}

// OpenStream makes a call that was registered with HandleStream, and returns its stream. The stream is closed when ctx
// is done; the caller must close it in any case. A rejection is returned as an *api.Error.
func (c Client) OpenStream(ctx context.Context, to Node, path string, in any) (io.ReadWriteCloser, error) {
	body, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	stream, err := c.members.upgrade(ctx, to, http.MethodPost, path, streamProtocol, body)
	if err != nil {
		return nil, err
	}
	return boundStream{stream, context.AfterFunc(ctx, func() { stream.Close() })}, nil
}

// upgrade sends a request that switches its connection to another protocol, and returns the connection. Once upgraded,
// the connection no longer depends on ctx. A rejection is returned as an *api.Error.
func (m *members) upgrade(ctx context.Context, to Node, method, path, protocol string, body []byte) (io.ReadWriteCloser, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, to.url(path), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Connection", "Upgrade")
	r.Header.Set("Upgrade", protocol)
	resp, err := m.transport(to).RoundTrip(r)
	if err != nil {
		return nil, err
	}
	stream, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode != http.StatusSwitchingProtocols || !ok {
		defer resp.Body.Close()
		if _, err := readEnvelope(to.Addr, resp); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("%s returned %s instead of a stream", to.Addr, resp.Status)
	}
	return stream, nil
}

// boundStream is a stream that is closed when its context is done.
type boundStream struct {
	io.ReadWriteCloser
	unbind func() bool
}

func (s boundStream) Close() error {
	s.unbind()
	return s.ReadWriteCloser.Close()
}
