package hba

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/scratch"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestHBALinesThatCannotBeEvaluated(t *testing.T) {
	client := Client{Role: "app", Database: "orders", Address: "10.0.3.7"}
	for line, undecided := range map[string]bool{
		"host all all .example.org md5":       true,
		`host all all "all" md5`:              true, // a host name
		"host all all samenet md5":            true,
		"host all all samehost md5":           true,
		"host all /^a 10.0.0.0/8 md5":         true,
		"host all +staff 10.0.0.0/8 md5":      true, // the memberships are unknown
		"host @databases all 10.0.0.0/8 md5":  true,
		"include other.conf":                  true,
		"host all other samenet md5":          false,
		"hostssl all all samenet md5":         false,
		"host all /^a,app 10.0.0.0/8 md5":     false,
		"host all +app 10.0.0.0/8 md5":        false,
		"host all /^a 11.0.0.0/8 md5":         false,
		"hostgssenc all all .example.org gss": false,
	} {
		matches := Parse([]string{line}, 18).Match(client, nil)
		if got := matches[0].Condition != ""; got != undecided {
			t.Errorf("%s: got %+v, want undecided = %t", line, matches, undecided)
		}
	}
}

// hbaGroups has the direct and indirect memberships of the roles that TestHBAMatchesAsTheServerDoes creates.
var hbaGroups = map[string][]string{
	"ann": {"ann", "sales", "staff"}, "bob": {"bob", "staff"}, "all": {"all"}, "root": {"root"}, "+staff": {"+staff"},
}

// Each line gets a method that the server's first response reveals, so no client needs to log in.
func TestHBAMatchesAsTheServerDoes(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	port := testenv.FreePort(t)
	srv := &testServer{scratch.StartOn(t, port, func(data string) []string {
		file := writeCertificate(t, data)
		return []string{
			"listen_addresses=127.0.0.1", "port=" + strconv.Itoa(port), "ssl=on", "ssl_cert_file=" + file, "ssl_key_file=" + file,
		}
	})}
	// ann is a member of staff without inheriting its privileges, and root is a superuser without memberships.
	if _, err := srv.Conn.Exec(t.Context(), `CREATE ROLE staff; CREATE ROLE sales NOINHERIT IN ROLE staff;
		CREATE ROLE ann NOINHERIT IN ROLE sales; CREATE ROLE bob IN ROLE staff; CREATE ROLE "all";
		CREATE ROLE root SUPERUSER; CREATE ROLE "+staff"`); err != nil {
		t.Fatal(err)
	}
	files := 40
	if testenv.IsNightly() {
		files = 400
	}
	random := rand.New(rand.NewPCG(78, 1))
	results := map[string]int{}
	for range files {
		lines := make([]string, 4+random.IntN(12))
		for i := range lines {
			lines[i] = randomHBALine(random)
		}
		srv.loadHBA(t, lines)
		hba := Parse(lines, srv.Major)
		for range 25 {
			client := randomClient(random)
			got := srv.firstResponse(t, port, client)
			matches := hba.Match(client, hbaGroups[client.Role])
			if !slices.ContainsFunc(matches, func(m Match) bool { return m.Method == got }) {
				t.Fatalf("the server chooses %s for %+v, but Match returns %+v:\n%s", got, client, matches, strings.Join(lines, "\n"))
			}
			if len(matches) == 1 {
				results[got]++
			}
		}
	}
	t.Logf("decided results of %d: %v", 25*files, results)
	for _, method := range hbaProbeMethods {
		if results[method] < files {
			t.Errorf("only %d clients were decided with the method %s", results[method], method)
		}
	}
}

var hbaProbeMethods = []string{MethodTrust, MethodReject, "password", MethodSCRAM}

func pickOne[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func randomLoopback(random *rand.Rand) string {
	return fmt.Sprintf("127.%d.%d.%d", pickOne(random, 0, 1, 128), pickOne(random, 0, 3, 255), pickOne(random, 1, 2, 129))
}

func randomHBALine(random *rand.Rand) string {
	list := func(items ...string) string {
		text := pickOne(random, items...)
		for random.IntN(3) == 0 {
			text += "," + pickOne(random, items...)
		}
		return text
	}
	kind := pickOne(random, "local", "host", "host", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc")
	databases := list("all", "all", "all", `"all"`, "sameuser", "samerole", "samegroup", "replication", `"replication"`,
		"orders", "Orders", "staff", `"sameuser"`)
	roles := list("all", "all", "all", `"all"`, "ann", "ANN", "+staff", "+sales", "+ann", "+missing", `"+staff"`, "root", "/^a")
	address := pickOne(random,
		"all", "::/0", "::ffff:127.0.0.0/104", "0/0", "samenet",
		randomLoopback(random)+"/"+strconv.Itoa(random.IntN(33)),
		randomLoopback(random)+"/"+strconv.Itoa(8+random.IntN(10)),
		randomLoopback(random)+" "+pickOne(random, "255.255.0.0", "255.0.255.0", "0.0.0.128", "255.255.255.255"))
	if kind == "local" {
		address = ""
	}
	return strings.Join([]string{kind, databases, roles, address, pickOne(random, hbaProbeMethods...)}, " ")
}

func randomClient(random *rand.Rand) Client {
	c := Client{
		Role:        pickOne(random, "ann", "bob", "all", "root", "+staff"),
		Database:    pickOne(random, "orders", "staff", "sales", "ann", "all", "replication", "sameuser"),
		Replication: random.IntN(4) == 0,
	}
	if c.Replication && random.IntN(2) == 0 {
		c.Database = ""
	}
	if random.IntN(6) > 0 {
		c.Address = randomLoopback(random)
		c.Encryption = pickOne(random, "", pg.EncryptionTLS)
	}
	return c
}

// writeCertificate writes a self-signed certificate with its key to a data directory, and returns the file's path.
func writeCertificate(t *testing.T, data string) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	certificate, certificateErr := x509.CreateCertificate(cryptorand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	info, statErr := os.Stat(data)
	if err := errors.Join(certificateErr, keyErr, statErr); err != nil {
		t.Fatal(err)
	}
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	path, owner := filepath.Join(data, "server.pem"), info.Sys().(*syscall.Stat_t)
	if err := errors.Join(os.WriteFile(path, text, 0o600), os.Chown(path, int(owner.Uid), int(owner.Gid))); err != nil {
		t.Fatal(err)
	}
	return path
}

// loadHBA replaces pg_hba.conf. The postmaster accepts no connection between signaling its children and loading the
// file, so the file is in effect once a session has reloaded.
func (s *testServer) loadHBA(t *testing.T, lines []string) {
	if diff := cmp.Diff(map[int]string{}, s.hbaErrors(t, lines)); diff != "" {
		t.Fatalf("the server rejects lines:\n%s\n%s", diff, strings.Join(lines, "\n"))
	}
	var before time.Time
	if err := s.Conn.QueryRow(t.Context(), "SELECT pg_conf_load_time(), pg_reload_conf()").Scan(&before, nil); err != nil {
		t.Fatal(err)
	}
	testenv.Await(t, func() error {
		var loaded time.Time
		err := s.Conn.QueryRow(t.Context(), "SELECT pg_conf_load_time()").Scan(&loaded)
		if err == nil && loaded.Equal(before) {
			return errors.New("the server has not reloaded")
		}
		return err
	})
}

// firstResponse connects as a client, and returns the method that the server applies.
func (s *testServer) firstResponse(t *testing.T, port int, c Client) string {
	conn, err := s.dial(port, c)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	parameters := map[string]string{"user": c.Role}
	switch {
	case !c.Replication:
		parameters["database"] = c.Database
	case c.Database == "":
		parameters["replication"] = "true"
	default:
		parameters["database"] = c.Database
		parameters["replication"] = "database"
	}
	frontend := pgproto3.NewFrontend(conn, conn)
	frontend.Send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: parameters})
	if err := frontend.Flush(); err != nil {
		t.Fatal(err)
	}
	message, err := frontend.Receive()
	switch message := message.(type) {
	case *pgproto3.AuthenticationOk:
		return MethodTrust
	case *pgproto3.AuthenticationCleartextPassword:
		return "password"
	case *pgproto3.AuthenticationSASL:
		return MethodSCRAM
	case *pgproto3.ErrorResponse:
		if strings.Contains(message.Message, "pg_hba.conf") {
			return MethodReject
		}
	}
	t.Fatalf("%+v: unexpected response %+v, %v", c, message, err)
	return ""
}

func (s *testServer) dial(port int, c Client) (net.Conn, error) {
	if c.Address == "" {
		return net.Dial("unix", filepath.Join(s.Dir, ".s.PGSQL."+strconv.Itoa(port)))
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.Address)}}
	conn, err := dialer.Dial("tcp", "127.0.0.1:"+strconv.Itoa(port))
	if err != nil || c.Encryption == "" {
		return conn, err
	}
	request, _ := new(pgproto3.SSLRequest).Encode(nil)
	if _, err = conn.Write(request); err == nil {
		_, err = io.ReadFull(conn, make([]byte, 1))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return tls.Client(conn, &tls.Config{InsecureSkipVerify: true}), nil
}
