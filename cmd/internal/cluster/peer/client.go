package peer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
)

// StatusError is the answer of a ramd that refused a call.
type StatusError struct {
	Status  int // HTTP status
	Message string
}

// Error returns the message of the ramd that refused.
func (e *StatusError) Error() string { return e.Message }

// HasStatus reports whether err is a StatusError with this HTTP status.
func HasStatus(err error, status int) bool {
	var e *StatusError
	return errors.As(err, &e) && e.Status == status
}

// Node is the ramd of a node, and the host:port of its API.
type Node struct{ Name, Addr string }

// Client calls other ramds. One that is not made by NewClient can only use Call and NodeInfo.
type Client struct {
	HTTP    *http.Client
	members *members
}

// NewClient returns a client for the calls between members. It connects to them with dial. Its owner closes it.
func NewClient(client *http.Client, identity *IdentityFile, dial transport.MemberDialer) Client {
	m := &members{plain: client.Transport, identity: identity, dial: dial, encrypted: map[string]encrypted{}}
	m.conns.members = m
	return Client{HTTP: client, members: m}
}

// Close closes the connections to members.
func (c Client) Close() {
	c.members.conns.close()
	c.members.close()
}

// callTimeout is how long another ramd may take to answer if the caller sets no limit. A call to a host that was lost in
// the meantime gets no error otherwise.
const callTimeout = 30 * time.Second

// Call makes an HTTP request with in as its body, and decodes the data of the answer into
// out, which may be nil. Nobody knows who answers, so the request carries no token.
func (c Client) Call(ctx context.Context, addr, method, path string, in, out any) error {
	return call(ctx, c.HTTP, transport.URL(addr, path), "", method, in, out)
}

func call(ctx context.Context, client *http.Client, url, token, method string, in, out any) error {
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
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	answer, err := client.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	envelope, err := readEnvelope(r.URL.Host, answer)
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(envelope.Data, out)
}

// readEnvelope decodes the answer of a ramd. A refusal is returned as a StatusError.
func readEnvelope(addr string, answer *http.Response) (e api.Envelope, err error) {
	if err := json.NewDecoder(io.LimitReader(answer.Body, maxRequest)).Decode(&e); err != nil {
		return e, fmt.Errorf("%s answered %s without JSON: check that ramd listens on this address", addr, answer.Status)
	}
	if !e.Success {
		return e, &StatusError{answer.StatusCode, e.Message}
	}
	return e, nil
}

// CallNode sends a POST to a member, which has to prove first that it is that node.
func (c Client) CallNode(ctx context.Context, to Node, path string, in, out any) error {
	way := c.members.way(to)
	return call(ctx, &http.Client{Transport: way.transport}, way.url(path), way.token, http.MethodPost, in, out)
}

// CallMember is CallNode over a persistent connection, for what members send each other all
// the time. The call may be sent twice, so it must be idempotent. HTTP is used instead if
// the other ramd is too old for persistent connections, and if it has to forward the call to
// the leader.
func (c Client) CallMember(ctx context.Context, to Node, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := c.members.conns.call(ctx, to, path, in, out)
	if HasStatus(err, http.StatusNotFound) || HasStatus(err, http.StatusMisdirectedRequest) {
		return c.CallNode(ctx, to, path, in, out)
	}
	return err
}

// nodeInfoTimeout is how long a ramd may take to say who it is. It is enough for a handshake with a host that is far away or busy.
const nodeInfoTimeout = 5 * time.Second

// NodeInfo asks the ramd at an address who it is.
func (c Client) NodeInfo(ctx context.Context, addr string) (NodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeInfoTimeout)
	defer cancel()
	var info NodeInfo
	err := c.Call(ctx, addr, http.MethodGet, PathNodeInfo, nil, &info)
	return info, err
}

// ProvenNodeInfo is NodeInfo for a ramd that has to prove first that it is that node, with the credentials of
// transport.NewJoining.
func ProvenNodeInfo(ctx context.Context, to Node, joining *transport.Credentials) (NodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeInfoTimeout)
	defer cancel()
	t := joining.MemberTransport(to.Name)
	defer t.CloseIdleConnections()
	var info NodeInfo
	err := call(ctx, &http.Client{Transport: t}, transport.MemberScheme+"://"+to.Addr+PathNodeInfo, "", http.MethodGet, nil, &info)
	return info, err
}

// Transport returns the URL scheme and the transport for HTTP requests that are forwarded to a member.
func (c Client) Transport(to Node) (scheme string, rt http.RoundTripper) {
	way := c.members.way(to)
	return way.scheme, way.transport
}

// members knows how to reach the other members. Its methods may be called concurrently.
type members struct {
	plain    http.RoundTripper
	identity *IdentityFile
	dial     transport.MemberDialer
	conns    pool

	mu        sync.Mutex           // guards encrypted
	encrypted map[string]encrypted // by node
}

// encrypted has the connections to a node on which this ramd has proved who it is with a secret of the cluster.
type encrypted struct {
	*http.Transport
	secret string
}

// way is how to send a request to a member.
type way struct {
	Node
	scheme    string
	transport http.RoundTripper
	token     string // only for calls in clear text
}

func (w way) url(path string) string { return w.scheme + "://" + w.Addr + path }

// way returns how to reach a member. It depends on what the cluster has agreed on, and never on who answers: somebody
// who has taken the port of a stopped ramd could otherwise ask for a call in clear text, and be shown the token.
func (m *members) way(to Node) way {
	id := m.identity.Get()
	if !id.Encrypted {
		return way{to, transport.Scheme, m.plain, id.PeerToken}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	e, ok := m.encrypted[to.Name]
	if !ok || e.secret != id.PeerToken {
		if ok {
			e.CloseIdleConnections() // others will soon refuse the old secret, and so what comes over these
		}
		e = encrypted{transport.NewToMember(to.Name, m.dial), id.PeerToken}
		m.encrypted[to.Name] = e
	}
	return way{to, transport.MemberScheme, e.Transport, ""}
}

func (m *members) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.encrypted {
		t.CloseIdleConnections()
	}
}
