package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// DefaultPort is used for addresses without a port.
const DefaultPort = "8080"

const (
	defaultAttemptTimeout = 15 * time.Second
	retryDelay            = 200 * time.Millisecond
	maxResponseBytes      = 256 << 20
)

// ClientConfig configures a Client.
type ClientConfig struct {
	// Addrs are the addresses of the cluster's nodes in order of preference, as host:port or http URLs. At least one is
	// required.
	Addrs []string
	// Token is the bearer token; it may be empty. A token that identifies the cluster's CA is sent only to servers that
	// are verified against that CA.
	Token string
	// CurrentToken reloads the token, which may have been rotated. It is called when the cluster rejects the token, or
	// when no server can be verified against the token's CA. It may be nil.
	CurrentToken func() (string, error)
	// User names the person who runs the client, for the audit log. It may be empty.
	User string
	// RetryFor is how long an idempotent request is retried while the cluster has no leader, as during an election. The
	// period begins again when a change of leader is first reported. If it is zero, each address is tried once.
	RetryFor time.Duration
	// AttemptTimeout limits one request to one address. The wait time of a long poll is added to it. Zero means 15
	// seconds.
	AttemptTimeout time.Duration
	// Transport replaces the network in tests.
	Transport http.RoundTripper
}

// Client sends requests to a cluster. It tries its addresses in order, starting with the one that responded last. It is
// safe for concurrent use.
//
// Most requests are sent through their route, as in StatusRoute.Call(ctx, client). Those with arguments in the URL are
// methods. A request returns an *Error if ramd responded with an error, and an error matching ErrUnreachable if no ramd
// responded.
type Client struct {
	config ClientConfig
	addrs  []string // each in the form host:port

	mu   sync.Mutex // guards the fields below
	last int        // index of the address that responded last
	auth tokenAuth
}

// tokenAuth is a token and the HTTP client that may send it.
type tokenAuth struct {
	token  string
	scheme string // "http" or "https"
	http   *http.Client
}

// NewClient returns a client without connecting. It returns an error if config has no address or a malformed one.
func NewClient(config ClientConfig) (*Client, error) {
	if len(config.Addrs) == 0 {
		return nil, errors.New("no ramd address was given")
	}
	c := &Client{config: config}
	for _, addr := range config.Addrs {
		parsed, err := transport.ParseAddress(addr, DefaultPort)
		if err != nil {
			return nil, err
		}
		c.addrs = append(c.addrs, parsed)
	}
	c.config.AttemptTimeout = cmp.Or(config.AttemptTimeout, defaultAttemptTimeout)
	c.auth = c.authFor(config.Token)
	return c, nil
}

func (c *Client) authFor(token string) tokenAuth {
	scheme, connections := transport.ForToken(token)
	auth := tokenAuth{token, scheme, &http.Client{
		Transport:     connections,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if c.config.Transport != nil {
		auth.http.Transport = c.config.Transport
	}
	return auth
}

// renewToken reloads the token if err is an authentication failure, and reports whether the token changed.
func (c *Client) renewToken(err error) bool {
	if c.config.CurrentToken == nil {
		return false
	}
	var unreachable *unreachableError
	serverUnverified := errors.As(err, &unreachable) && unreachable.unverified()
	if !errors.Is(err, ErrUnauthorized) && !serverUnverified {
		return false
	}
	token, err := c.config.CurrentToken()
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || token == c.auth.token {
		return false
	}
	c.auth.http.CloseIdleConnections()
	c.auth = c.authFor(token)
	return true
}

// call is one request.
type call struct {
	method string
	path   string // follows Prefix
	query  string
	in     any           // body, encoded as JSON unless nil
	wait   time.Duration // how long the server may wait before it responds
	// idempotent is set if the request may be repeated when its outcome is unknown.
	idempotent bool
}

// do sends a request and decodes the response data into out.
//
// An idempotent request is tried at every address and retried for RetryFor. Any other request is retried only if it
// certainly had no effect: it was not sent, leadership was changing, or it was rate-limited.
func (c *Client) do(ctx context.Context, call call, out any) error {
	body, err := encodeBody(call.in)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(c.config.RetryFor)
	for extended := false; ; {
		err := c.tryAll(ctx, call, body, out)
		if c.renewToken(err) {
			continue
		}
		if !extended && errors.Is(err, errLeaderChanging) { // the leader may have worked on the request for a long time
			deadline, extended = time.Now().Add(c.config.RetryFor), true
		}
		hadNoEffect := errors.Is(err, errLeaderChanging) || errors.Is(err, errTooManyRequests)
		retry := hadNoEffect || (call.idempotent && errors.Is(err, ErrUnavailable))
		if !retry || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryDelay):
		}
	}
}

func encodeBody(in any) ([]byte, error) {
	if in == nil {
		return nil, nil
	}
	body, err := json.Marshal(in)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	return body, nil
}

// tryAll tries every address once, starting with the one that responded last.
func (c *Client) tryAll(ctx context.Context, call call, body []byte, out any) error {
	var noLeader error
	var failed []*attemptError
	start := c.preferred()
	for i := range c.addrs {
		at := (start + i) % len(c.addrs)
		err := c.try(ctx, c.addrs[at], call, body, out)
		var attempt *attemptError
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, ErrUnavailable):
			noLeader = err
			if !call.idempotent {
				return err
			}
		case errors.As(err, &attempt):
			failed = append(failed, attempt)
			if !call.idempotent && attempt.sent() {
				return fmt.Errorf("%w; the request may have been accepted: see ramctrl status", err)
			}
		default:
			c.prefer(at)
			return err
		}
	}
	if noLeader != nil {
		return noLeader
	}
	return &unreachableError{attempts: failed}
}

func (c *Client) preferred() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

func (c *Client) prefer(at int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = at
}

// try sends the request to one address.
func (c *Client) try(ctx context.Context, addr string, call call, body []byte, out any) error {
	ctx, cancel := context.WithTimeout(ctx, c.config.AttemptTimeout+call.wait)
	defer cancel()
	c.mu.Lock()
	auth := c.auth
	c.mu.Unlock()
	target := auth.scheme + "://" + addr + Prefix + call.path
	if call.query != "" {
		target += "?" + call.query
	}
	request, err := http.NewRequestWithContext(ctx, call.method, target, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("request to %s: %w", addr, err)
	}
	request.Header.Set("Accept", "application/json")
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	if auth.token != "" {
		request.Header.Set("Authorization", "Bearer "+auth.token)
	}
	if c.config.User != "" {
		request.Header.Set(UserHeader, url.QueryEscape(c.config.User))
	}
	response, err := auth.http.Do(request)
	if err != nil {
		return &attemptError{addr, err}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err != nil {
		return &attemptError{addr, err}
	}
	return decodeResponse(addr, response.StatusCode, text, out)
}

func decodeResponse(addr string, status int, text []byte, out any) error {
	var envelope Envelope
	if err := json.Unmarshal(text, &envelope); err != nil || envelope.Timestamp.IsZero() {
		return fmt.Errorf("the response from %s is not from ramd (HTTP %d): check --addr", addr, status)
	}
	if status >= 300 || !envelope.Success {
		return &Error{Status: status, Code: envelope.Code, Message: envelope.Message, Addr: addr}
	}
	if len(envelope.Data) == 0 {
		return nil
	}
	if err := json.Unmarshal(envelope.Data, out); err != nil {
		return fmt.Errorf("could not decode the response from %s (use the same version of ramctrl as of ramd): %w", addr, err)
	}
	switch out.(type) {
	case *SpecResponse, *PlanResponse, *state.Revision:
		if err := checkSpecs(envelope.Data); err != nil {
			return fmt.Errorf("the spec from %s requires a newer version of this program (%w): use the same version "+
				"of ramctrl as of ramd", addr, err)
		}
	}
	return nil
}

// checkSpecs returns an error if a spec in the data of a response has an unknown attribute. Unlike other unknown
// fields, it cannot be ignored: commands such as rollback send the spec back, and would remove the attribute.
func checkSpecs(data json.RawMessage) error {
	var in struct {
		Spec    json.RawMessage
		Waiting struct{ Spec json.RawMessage }
	}
	if err := json.Unmarshal(data, &in); err != nil {
		return err
	}
	for _, text := range []json.RawMessage{in.Spec, in.Waiting.Spec} {
		if len(text) == 0 {
			continue
		}
		if err := strictjson.Decode(text, new(spec.Cluster)); err != nil {
			return err
		}
	}
	return nil
}
