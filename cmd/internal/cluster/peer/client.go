package peer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/base/strictjson"
)

// Node identifies the ramd of a node by its name and the host:port of its API.
type Node struct{ Name, Addr string }

func (n Node) url(path string) string { return transport.MemberScheme + "://" + n.Addr + path }

// Client calls other ramds. A Client not created by NewClient supports only Call and NodeInfo.
type Client struct {
	HTTP    *http.Client
	members *members
}

// NewClient returns a client for calls between members, which connects with dial. The caller must close it.
func NewClient(client *http.Client, identity *IdentityFile, dial transport.MemberDialer) Client {
	m := &members{identity: identity, dial: dial, encrypted: map[string]encrypted{}}
	m.conns = pool{members: m, idle: map[Node][]*conn{}}
	return Client{HTTP: client, members: m}
}

// Close closes the connections to members.
func (c Client) Close() {
	c.members.conns.close()
	c.members.close()
}

// callTimeout applies if the caller sets no deadline. Without it, a call to a host that fails midway would hang.
const callTimeout = 30 * time.Second

// Call sends in as a JSON request and decodes the response data into out, which may be nil. The server is not
// authenticated, so the request carries no token. A rejection is returned as an *api.Error.
func (c Client) Call(ctx context.Context, addr, method, path string, in, out any) error {
	return call(ctx, c.HTTP, transport.URL(addr, path), method, in, out)
}

func call(ctx context.Context, client *http.Client, url, method string, in, out any) error {
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callTimeout)
		defer cancel()
	}
	var body io.Reader
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(b)
	}
	r, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	envelope, err := readEnvelope(r.URL.Host, resp)
	if err != nil || out == nil {
		return err
	}
	return strictjson.Decode(envelope.Data, out)
}

// readEnvelope decodes the response of a ramd. A rejection is returned as an *api.Error.
func readEnvelope(addr string, resp *http.Response) (e api.Envelope, err error) {
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxRequest)).Decode(&e); err != nil {
		return e, fmt.Errorf("%s returned %s without JSON: check that ramd listens on this address", addr, resp.Status)
	}
	if !e.Success {
		return e, &api.Error{Status: resp.StatusCode, Message: e.Message, Addr: addr}
	}
	return e, nil
}

// CallNode is like Call, but sends a POST to a member after authenticating it. If the authentication fails, the error
// wraps a *transport.AuthenticationError.
func (c Client) CallNode(ctx context.Context, to Node, path string, in, out any) error {
	return call(ctx, &http.Client{Transport: c.Transport(to)}, to.url(path), http.MethodPost, in, out)
}

// CallMember is like CallNode but uses a persistent connection, for frequent calls. The call may be sent twice, so it
// must be idempotent. CallMember falls back to HTTP if the receiver has to forward the call to the leader.
func (c Client) CallMember(ctx context.Context, to Node, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := c.members.conns.call(ctx, to, path, in, out)
	if api.HasStatus(err, http.StatusMisdirectedRequest) {
		return c.CallNode(ctx, to, path, in, out)
	}
	return err
}

// Ping calls an incarnation of a member over a new connection, which it then closes. Errors are as for CallNode.
func (c Client) Ping(ctx context.Context, to Node, incarnation string) error {
	t := transport.NewToMember(to.Name, c.members.dial)
	t.DisableKeepAlives = true
	err := call(ctx, &http.Client{Transport: t}, to.url(PathPing), http.MethodPost, incarnation, nil)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	return err
}

// nodeInfoTimeout limits a NodeInfo request. It allows for a handshake with a distant or busy host.
const nodeInfoTimeout = 5 * time.Second

// NodeInfo returns the NodeInfo of the ramd at addr, without authenticating it.
func (c Client) NodeInfo(ctx context.Context, addr string) (NodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeInfoTimeout)
	defer cancel()
	var info NodeInfo
	err := c.Call(ctx, addr, http.MethodGet, PathNodeInfo, nil, &info)
	return info, err
}

// AuthenticatedNodeInfo is like Client.NodeInfo, but first authenticates the ramd with credentials from transport.NewJoining.
// If that fails, the error wraps a *transport.AuthenticationError.
func AuthenticatedNodeInfo(ctx context.Context, to Node, joining *transport.Credentials) (NodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeInfoTimeout)
	defer cancel()
	t := joining.MemberTransport(to.Name)
	defer t.CloseIdleConnections()
	var info NodeInfo
	err := call(ctx, &http.Client{Transport: t}, to.url(PathNodeInfo), http.MethodGet, nil, &info)
	return info, err
}

// Transport returns the transport for requests to a member, whose URLs have transport.MemberScheme.
func (c Client) Transport(to Node) http.RoundTripper { return c.members.transport(to) }

// members holds the connections to the other members. It is safe for concurrent use.
type members struct {
	identity *IdentityFile
	dial     transport.MemberDialer
	conns    pool

	mu        sync.Mutex           // guards encrypted
	encrypted map[string]encrypted // by node
}

// encrypted holds the connections to one node, and the cluster secret with which they were authenticated.
type encrypted struct {
	*http.Transport
	secret string
}

// transport returns the mutually authenticated connections to a member.
func (m *members) transport(to Node) *http.Transport {
	id := m.identity.Get()
	m.mu.Lock()
	defer m.mu.Unlock()
	e, ok := m.encrypted[to.Name]
	if !ok || e.secret != id.PeerToken {
		if ok {
			e.CloseIdleConnections() // peers will soon reject the old secret, and with it these connections
		}
		e = encrypted{transport.NewToMember(to.Name, m.dial), id.PeerToken}
		m.encrypted[to.Name] = e
	}
	return e.Transport
}

func (m *members) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.encrypted {
		t.CloseIdleConnections()
	}
}
