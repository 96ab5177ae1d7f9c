package membership

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// An impostor is a process of another user on a node's host. It listens on the port of the node's stopped ramd, and
// sends join requests to the leader in the node's name.
type impostor struct {
	Listen, Leader, Cluster, Node string
}

// impostorVariable contains an impostor as JSON. If it is set, the test binary acts as that impostor.
const impostorVariable = "TEST_IMPOSTOR"

// An impostor prints one line per connection, per secret received, and per response to its join request.
const (
	connectionLine = "called"
	secretLine     = "shown: "
	joinLine       = "join: "
)

func (i impostor) run() error {
	listener, err := net.Listen("tcp", i.Listen)
	if err != nil {
		return err
	}
	nonce := strings.Repeat("0", 64)
	sum := sha256.Sum256([]byte(nonce))
	info := map[string]any{
		"cluster": i.Cluster, "node": i.Node, "incarnation": "impostor",
		"record_format": state.RecordFormat, "join_fingerprint": hex.EncodeToString(sum[:]),
	}
	server := http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if secret := r.Header.Get("Authorization"); secret != "" {
				fmt.Println(secretLine + r.URL.Path)
			}
			_ = json.NewEncoder(w).Encode(map[string]any{"success": r.URL.Path == "/internal/v1/node-info", "data": info})
		}),
		ConnState: func(_ net.Conn, s http.ConnState) {
			if s == http.StateNew {
				fmt.Println(connectionLine)
			}
		},
	}
	go func() {
		request, _ := json.Marshal(map[string]string{"cluster": i.Cluster, "node": i.Node, "incarnation": "impostor", "nonce": nonce})
		for ; ; time.Sleep(200 * time.Millisecond) {
			response, err := http.Post("http://"+i.Leader+"/internal/v1/join", "application/json",
				strings.NewReader(string(request)))
			if err != nil {
				continue
			}
			text, _ := io.ReadAll(response.Body)
			response.Body.Close()
			fmt.Println(joinLine + strings.TrimSpace(string(text)))
		}
	}()
	return server.Serve(listener)
}

// impersonate runs an impostor as the user "nobody" on the port of a stopped ramd for 20 join requests, and returns its
// output.
func impersonate(t *testing.T, c *cluster.Cluster, node string) (lines []string) {
	t.Helper()
	leader := c.Leader()
	s, err := c.StatusOf(leader)
	if err != nil {
		t.Fatal(err)
	}
	config, err := json.Marshal(impostor{Listen: c.Addr(node), Leader: c.Addr(leader), Cluster: s.Cluster, Node: node})
	if err != nil {
		t.Fatal(err)
	}
	// The directory of the test binary belongs to root.
	program := filepath.Join(c.Dir(node), "impostor")
	binary, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = testenv.WriteProgram(program, binary)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer os.Remove(program)
	cmd := exec.CommandContext(t.Context(), program)
	cmd.Dir, cmd.Env = "/", cluster.Environment(impostorVariable+"="+string(config))
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c.Until("the impostor listens", func() bool {
		conn, err := net.Dial("tcp", c.Addr(node))
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
	defer time.AfterFunc(cluster.Timeout, func() { _ = cmd.Process.Kill() }).Stop()
	r := c.CtlAt([]string{node}, "status")
	if r.Code == 0 || !strings.Contains(r.Stderr, "could not verify that the server is a ramd of the cluster") {
		t.Errorf("ramctrl does not reject the impostor: %s", r)
	}
	for scanner, joins := bufio.NewScanner(out), 0; scanner.Scan(); {
		lines = append(lines, scanner.Text())
		if strings.HasPrefix(scanner.Text(), joinLine) {
			if joins++; joins == 20 {
				_ = cmd.Process.Kill()
			}
		}
	}
	var killed *exec.ExitError
	if err := cmd.Wait(); !errors.As(err, &killed) || killed.ExitCode() != -1 {
		t.Fatalf("the impostor exited unexpectedly: %v", err)
	}
	return lines
}

func checkImpostor(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	before := incarnations(t, c)
	c.Stop(node)
	reported := map[string]int{}
	for _, line := range impersonate(t, c, node) {
		reported[line]++
		if line != connectionLine && !strings.Contains(line, "could not be authenticated with the cluster key") {
			t.Errorf("the impostor received %s", line)
		}
	}
	if reported[connectionLine] == 0 || len(reported) < 2 {
		t.Errorf("the impostor received no connection, or its join request got no response: %v", reported)
	}
	c.Start(node)
	c.CheckHealthy()
	if diff := cmp.Diff(before, incarnations(t, c)); diff != "" {
		t.Errorf("the members changed (-before +now):\n%s", diff)
	}
	checkRaftIsEncrypted(t, c, node)
}

// checkRaftIsEncrypted checks that a member rejects unencrypted Raft traffic.
func checkRaftIsEncrypted(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	conn, err := net.Dial("tcp", c.Host(node)+":7400")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "ram-raft\x01"); err != nil {
		t.Fatal(err)
	}
	if response, err := io.ReadAll(conn); len(response) > 0 || err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("unexpected response %q, %v", response, err)
	}
}
