package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

var (
	secretA = strings.Repeat("a", 64)
	secretB = strings.Repeat("b", 64)
)

func credentials(cluster, node string, secrets ...string) *Credentials {
	return NewCredentials(Member{cluster, node}, func() []string { return secrets })
}

// serve starts a server that responds with the name of the calling member, or "anonymous".
func serve(t *testing.T, c *Credentials, joining ...*Credentials) (addr string) {
	t.Helper()
	return serveWithin(t, time.Minute, c, joining...)
}

// serveWithin is like serve, but closes a connection unless its handshake and first request arrive within the timeout.
func serveWithin(t *testing.T, timeout time.Duration, c *Credentials, joining ...*Credentials) (addr string) {
	t.Helper()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m, ok := CallerOf(r.Context())
		if !ok {
			m.Node = "anonymous"
		}
		if InClearText(r.Context()) {
			m.Node += " in clear text"
		}
		_, _ = io.WriteString(w, m.Node)
	}))
	s.Listener = c.WithTLS(s.Listener, append(joining, nil)[0])
	s.Config.ConnContext = WithConn
	s.Config.ReadHeaderTimeout = timeout
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// get returns the response body or the error.
func get(t *testing.T, transport *http.Transport, url string) string {
	t.Helper()
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport}).Get(url)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

func TestMembersAuthenticateEachOther(t *testing.T) {
	cases := []struct {
		rule           string
		server, client *Credentials
		want           string
	}{
		{"members of a cluster authenticate each other", credentials("demo", "b", secretA), credentials("demo", "a", secretA), "a"},
		{"another node of the cluster is not node b", credentials("demo", "c", secretA), credentials("demo", "a", secretA), "it is node c"},
		{"the cluster's name does not authenticate without its secret", credentials("demo", "b", secretB), credentials("demo", "a", secretA), "does not belong to this cluster"},
		{"clusters with the same secret but different names are distinct", credentials("other", "b", secretA), credentials("demo", "a", secretA), `it belongs to cluster "other"`},
		{"the client has the new secret first", credentials("demo", "b", secretA), credentials("demo", "a", secretB, secretA), "a"},
		{"the server has the new secret first", credentials("demo", "b", secretB, secretA), credentials("demo", "a", secretA), "a"},
		{"a ramd that missed the rotation of the secret", credentials("demo", "b", secretB), credentials("demo", "a", secretA), "does not belong to this cluster"},
		{"a ramd without a cluster accepts no member", credentials("demo", "b"), credentials("demo", "a", secretA), "as the ramd of node b"},
		{"a ramd without a cluster calls no member", credentials("demo", "b", secretA), credentials("demo", "a"), errNoCluster.Error()},
	}
	for _, c := range cases {
		t.Run(c.rule, func(t *testing.T) {
			addr := serve(t, c.server)
			if got := get(t, c.client.MemberTransport("b"), "https://"+addr); !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestClusterKeyAuthenticatesHosts(t *testing.T) {
	joining := func(node string, keys ...string) *Credentials {
		return NewJoining(Member{"demo", node}, func() []string { return keys })
	}
	for _, c := range []struct {
		rule           string
		server, client *Credentials
		want           string
	}{
		// Holding the key does not make a host a member.
		{"the same key", joining("b", secretA), joining("a", secretA), "anonymous"},
		{"the client has the new key first", joining("b", secretA), joining("a", secretB, secretA), "anonymous"},
		{"the server has the new key first", joining("b", secretB, secretA), joining("a", secretA), "anonymous"},
		{"another key", joining("b", secretB), joining("a", secretA), "does not belong to this cluster"},
		{"no key", nil, joining("a", secretA), "as the ramd of node b"},
		{"another node", joining("c", secretA), joining("a", secretA), "it is node c"},
		{"the members' secret is not a cluster key", joining("b", secretB), credentials("demo", "a", secretB), "as the ramd of node b"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			addr := serve(t, credentials("demo", "b"), c.server)
			if got := get(t, c.client.MemberTransport("b"), "https://"+addr); !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestNonMembersAreServedUnauthenticated(t *testing.T) {
	addr := serve(t, credentials("demo", "b", secretA))
	if got := get(t, New(), "http://"+addr); got != "anonymous in clear text" {
		t.Errorf("in clear text: %q", got)
	}
	anonymous := New()
	anonymous.TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	if got := get(t, anonymous, "https://"+addr); got != "anonymous" {
		t.Errorf("without a certificate: %q", got)
	}
	foreign, err := credentials("demo", "a", secretB).issuers()
	if err != nil {
		t.Fatal(err)
	}
	for name, cert := range map[string]*tls.Certificate{"of another CA": foreign[0].own, "that has expired": expired(t, secretA)} {
		untrusted := New()
		untrusted.TLSClientConfig = &tls.Config{
			InsecureSkipVerify:   true,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil },
		}
		// The connection may be closed before the client has read the reason.
		if got := get(t, untrusted, "https://"+addr); !strings.Contains(got, "bad certificate") && !strings.Contains(got, "connection reset") {
			t.Errorf("with a certificate %s: %q", name, got)
		}
	}
}

func expired(t *testing.T, secret string) *tls.Certificate {
	t.Helper()
	ca, err := NewCA([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.issue(Member{"demo", "a"}, time.Now().Add(-clockTolerance-time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

func TestClocksMayDifferByDays(t *testing.T) {
	ca, err := NewCA([]byte(secretA))
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	cert, err := ca.issue(Member{"demo", "a"}, now)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(cert.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	const day = 24 * time.Hour
	for shift, want := range map[time.Duration]string{
		0: "", 20 * day: "", -20 * day: "", 31 * day: "check the clocks", -31 * day: "check the clocks",
	} {
		_, err := ca.verify(leaf, now.Add(shift))
		if got := errorText(err); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("a clock that is %s ahead: %q", shift, got)
		}
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func TestSilentConnectionsAreClosed(t *testing.T) {
	addr := serveWithin(t, 200*time.Millisecond, credentials("demo", "b", secretA))
	for name, sent := range map[string]string{"nothing": "", "the first byte of TLS": "\x16", "half a record": "\x16\x03\x01\x02\x00\x01"} {
		conn, err := Dial(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := io.WriteString(conn, sent); err != nil {
			t.Fatal(err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
		// The connection is reset if the bytes arrive after the server's timeout.
		if _, err := io.ReadAll(conn); err != nil && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s was sent: %v", name, err)
		}
	}
}

func TestDialTimesOutOnASilentServer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if conn, err := credentials("demo", "a", secretA).DialMember(ctx, l.Addr().String(), "b"); err == nil {
		conn.Close()
		t.Error("the silent server was accepted as node b")
	}
}

func TestOnlyTLSRejectsClearText(t *testing.T) {
	b := credentials("demo", "b", secretA)
	l, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := b.OnlyTLS(l)
	go func() {
		for {
			conn, err := port.Accept()
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(conn, conn); conn.Close() }()
		}
	}()
	echo := func(conn net.Conn) bool {
		response := make([]byte, 5)
		_, err := io.WriteString(conn, "hello")
		if err == nil {
			_, err = io.ReadFull(conn, response)
		}
		return err == nil && string(response) == "hello"
	}
	dial := func() net.Conn {
		conn, err := Dial(t.Context(), l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	if echo(dial()) {
		t.Error("clear text is accepted")
	}
	member, err := credentials("demo", "a", secretA).DialMember(t.Context(), l.Addr().String(), "b")
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	if !echo(member) {
		t.Error("a member was rejected")
	}
}

// TestClientsVerifyTheServerByItsName connects as curl does, with only the host name and ca.crt.
func TestClientsVerifyTheServerByItsName(t *testing.T) {
	dir := t.TempDir()
	files := CertificateFiles{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")}
	var inUse CertificateFiles
	c := credentials("demo", "b", secretA)
	c.ServeClients([]string{"127.0.0.1", "db-1.example.org"}, nil, func() CertificateFiles { return inUse })
	addr := serve(t, c)
	getTrusting := func(secret, name string) string {
		cas, err := CABundlePEM([]string{secret})
		if err != nil {
			t.Fatal(err)
		}
		client := New()
		client.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: name}
		client.TLSClientConfig.RootCAs.AppendCertsFromPEM(cas)
		return get(t, client, "https://"+addr)
	}
	for name, want := range map[string]string{"": "anonymous", "db-1.example.org": "anonymous", "db-2.example.org": "db-2.example.org"} {
		if got := getTrusting(secretA, name); !strings.Contains(got, want) || name != "db-2.example.org" && got != want {
			t.Errorf("under the name %q: %q", name, got)
		}
	}
	if got := getTrusting(secretB, ""); got == "anonymous" {
		t.Error("a certificate of another CA was accepted")
	}
	now := time.Now()
	if e, err := c.Expiry(); err != nil || e.File != "" || e.Members.Before(now.Add(clockTolerance-time.Hour)) || e.Clients.Before(now.Add(serverLifetime-time.Hour)) {
		t.Errorf("the built-in certificates: %+v, %v", e, err)
	}

	other, err := NewCA([]byte(secretB))
	if err != nil {
		t.Fatal(err)
	}
	write := func(issued time.Time) {
		own, err := other.IssueServer([]string{"127.0.0.1"}, issued, Replaced{})
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{files.Certificate, files.Key} {
			if err := os.WriteFile(name, own.PEM, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := os.Chtimes(name, issued, issued); err != nil {
				t.Fatal(err)
			}
		}
	}
	write(time.Now())
	inUse = files
	if got := getTrusting(secretB, ""); got != "anonymous" || c.ClientCertificateProblem() != nil {
		t.Errorf("with an operator-supplied certificate: %q, %v", got, c.ClientCertificateProblem())
	}
	if got := get(t, credentials("demo", "a", secretA).MemberTransport("b"), "https://"+addr); got != "a" {
		t.Errorf("members are also presented the operator's certificate: %q", got)
	}
	write(time.Now().Add(-serverLifetime + expiryNotice/2))
	if err := c.ClientCertificateProblem(); err == nil || !strings.Contains(err.Error(), "it is valid until") {
		t.Errorf("no warning about the expiry: %v", err)
	}
	if e, err := c.Expiry(); err != nil || e.File != files.Certificate || e.Clients.After(now.Add(expiryNotice)) || e.Members.Before(now.Add(expiryNotice)) {
		t.Errorf("the operator-supplied certificate: %+v, %v", e, err)
	}
	if err := os.WriteFile(files.Certificate, []byte("half a fi"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := getTrusting(secretB, ""); got != "anonymous" || c.ClientCertificateProblem() == nil {
		t.Errorf("with a damaged certificate file: %q, %v", got, c.ClientCertificateProblem())
	}
}
