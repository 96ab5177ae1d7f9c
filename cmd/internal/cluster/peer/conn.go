package peer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"sync"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/strictjson"
)

const (
	protocol = "ram-line"
	// maxIdle limits the idle connections to one address.
	maxIdle = 4
)

// result is the first part of a response.
type result struct {
	Status  int    `json:"status"` // HTTP status
	Message string `json:"message,omitempty"`
}

func resultOf(err error) result {
	if err == nil {
		return result{Status: http.StatusOK}
	}
	return result{Status: api.HTTPStatus(err), Message: err.Error()}
}

// writeValues writes JSON values with a single Write.
func writeValues(w io.Writer, values ...any) error {
	var b bytes.Buffer
	out := json.NewEncoder(&b)
	for _, v := range values {
		if err := out.Encode(v); err != nil {
			return err
		}
	}
	_, err := w.Write(b.Bytes())
	return err
}

// conn is the caller's end of a persistent connection. It carries one call at a time.
type conn struct {
	stream io.ReadWriteCloser
	in     *json.Decoder
}

func (c *conn) close() { c.stream.Close() }

// call sends one call and reads the response. After any error other than an *api.Error, the connection must not be
// reused.
func (c *conn) call(ctx context.Context, path string, in, out any) error {
	stop := context.AfterFunc(ctx, c.close)
	err := c.exchange(path, in, out)
	if !stop() {
		return ctx.Err()
	}
	return err
}

func (c *conn) exchange(path string, in, out any) error {
	if err := writeValues(c.stream, path, in); err != nil {
		return err
	}
	var r result
	if err := c.in.Decode(&r); err != nil {
		return err
	}
	var data json.RawMessage
	switch err := c.in.Decode(&data); {
	case err != nil:
		return err
	case r.Status != http.StatusOK:
		return &api.Error{Status: r.Status, Message: r.Message}
	case out == nil:
		return nil
	}
	return strictjson.Decode(data, out)
}

// pool holds this ramd's persistent connections to other members. It is safe for concurrent use.
type pool struct {
	members *members

	mu     sync.Mutex
	idle   map[Node][]*conn
	closed bool
}

// call makes a call over an idle connection, or over a new one. If the other ramd has closed an
// idle connection in the meantime, the call is sent again over the next one.
func (p *pool) call(ctx context.Context, to Node, path string, in, out any) error {
	for c := p.takeIdle(to); c != nil; c = p.takeIdle(to) {
		err := c.call(ctx, path, in, out)
		if p.release(to, c, err) || ctx.Err() != nil {
			return err
		}
	}
	stream, err := p.members.upgrade(ctx, to, http.MethodGet, pathConnect, protocol, nil)
	if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	c := &conn{stream: stream, in: json.NewDecoder(stream)}
	err = c.call(ctx, path, in, out)
	p.release(to, c, err)
	return err
}

// release returns a connection to the pool after a call that returned err, and reports whether the call got a valid
// response. Without a valid response, release closes the connection. The connection is then broken, no longer
// authenticated because the cluster secret was rotated, or connected to another incarnation of the node (see
// CheckReceiver).
func (p *pool) release(to Node, c *conn, err error) (responded bool) {
	_, rejected := errors.AsType[*api.Error](err)
	isBroken := err != nil && !rejected
	if isBroken || api.HasStatus(err, http.StatusUnauthorized) || api.HasStatus(err, http.StatusPreconditionFailed) {
		c.close()
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle[to]) >= maxIdle {
		c.close()
		return true
	}
	p.idle[to] = append(p.idle[to], c)
	return true
}

// takeIdle returns nil when there is no idle connection.
func (p *pool) takeIdle(to Node) *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.idle[to]
	if len(idle) == 0 {
		return nil
	}
	c := idle[len(idle)-1]
	p.idle[to] = idle[:len(idle)-1]
	return c
}

// close closes idle connections immediately, and the others when their calls return.
func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, idle := range p.idle {
		for _, c := range idle {
			c.close()
		}
	}
	p.idle = nil
}
