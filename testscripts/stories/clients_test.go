package stories

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// client returns the command that runs a client once.
func client(name string) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, negated bool, args []string) {
		s := storyOf(ts)
		r := s.run(append([]string{name}, args...))
		s.print(r)
		if negated && r.Code == 0 {
			ts.Fatalf("%s succeeded unexpectedly", name)
		}
		if !negated && r.Code != 0 {
			ts.Fatalf("%s failed with exit code %d\n%s", name, r.Code, s.cluster.Dump())
		}
	}
}

// run runs the client args[0].
func (s *story) run(args []string) cluster.Result {
	switch name, args := args[0], args[1:]; {
	case name == "ramctrl":
		return s.ramctrl(args)
	case name == "ramd" && len(args) >= 2:
		return s.ramd(args[0], args[1:])
	case name == "sql" && len(args) >= 2:
		return s.sql(args[0], args[1], args[2:])
	}
	s.ts.Fatalf("want ramctrl ARG..., ramd NODE ARG..., or sql NODE STATEMENT")
	return cluster.Result{}
}

// print makes r the output of the current command.
func (s *story) print(r cluster.Result) {
	_, _ = io.WriteString(s.ts.Stdout(), r.Stdout)
	_, _ = io.WriteString(s.ts.Stderr(), r.Stderr)
}

// clientTimeout limits a client that hangs. It exceeds cluster.Timeout, because ramctrl may follow several steps.
const clientTimeout = 3 * cluster.Timeout

func (s *story) ramctrl(args []string) cluster.Result {
	programs, err := cluster.Programs()
	s.ts.Check(err)
	ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, filepath.Join(programs, "ramctrl"), args...)
	cmd.Dir, cmd.Env = s.ts.MkAbs("."), append(s.cluster.CtlEnv(), "TZ=UTC", "SUDO_USER=")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(""), &stdout, &stderr
	var exit *exec.ExitError
	if err := cmd.Run(); !errors.As(err, &exit) {
		s.ts.Check(err)
	}
	return cluster.Result{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
}

func (s *story) ramd(node string, args []string) cluster.Result {
	r := s.cluster.Ramd(node, args...)
	if args[0] == "stop" && r.Code == 0 {
		s.cluster.AwaitExit(node)
	}
	return r
}

// sqlTarget matches [USER:PASSWORD@]NODE[,NODE...][/DATABASE].
var sqlTarget = regexp.MustCompile(`^(?:(\w+):(.+)@)?([a-z,]+)(?:/(\w+))?$`)

// logins returns the nodes of a target, and the parameters with which to connect to each.
func (s *story) logins(target string) (nodes []string, servers []pg.Conninfo) {
	m := sqlTarget.FindStringSubmatch(target)
	if m == nil {
		s.ts.Fatalf("%q is not [USER:PASSWORD@]NODE[,NODE...][/DATABASE]", target)
	}
	role, database := cluster.Credentials{User: m[1], Password: m[2]}, cmp.Or(m[4], pg.Database)
	if role.User == "" {
		s.cluster.Until("a node returns the superuser's credentials", func() bool {
			var err error
			role, err = s.cluster.Credentials()
			return err == nil
		})
	}
	nodes = strings.Split(m[3], ",")
	for _, node := range nodes {
		servers = append(servers, pg.Conninfo{
			"host": s.cluster.Host(node), "port": "5432", "dbname": database, "sslmode": "prefer",
			"user": role.User, "password": role.Password,
		})
	}
	return nodes, servers
}

func (s *story) connect(args []string) {
	count, err := strconv.Atoi(args[0])
	s.ts.Check(err)
	_, servers := s.logins(args[1])
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	for _, server := range slices.Repeat(servers, count) {
		conn, err := pgconn.Connect(ctx, server.String())
		s.ts.Check(err)
		s.sessions = append(s.sessions, conn)
	}
	s.ts.Defer(func() { s.disconnect(nil) })
}

func (s *story) disconnect([]string) {
	for _, conn := range s.sessions {
		_ = conn.Close(context.Background()) // the server may have ended the session
	}
	s.sessions = nil
}

func (s *story) sql(target, statement string, parameters []string) (r cluster.Result) {
	nodes, servers := s.logins(target)
	for i, node := range nodes {
		rows, err := query(servers[i], statement, parameters)
		if err != nil {
			r.Code, r.Stderr = 1, r.Stderr+fmt.Sprintf("%s: %v\n", node, err)
		}
		for _, row := range rows {
			r.Stdout += fmt.Sprintf("%s: %s\n", node, bytes.Join(row, []byte(" | ")))
		}
	}
	return r
}

// query executes a statement in a new session, and returns the columns of each row as text.
func query(server pg.Conninfo, statement string, parameters []string) ([][][]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	conn, err := pgconn.Connect(ctx, server.String())
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	var values [][]byte
	for _, p := range parameters {
		values = append(values, []byte(p))
	}
	result := conn.ExecParams(ctx, statement, values, nil, nil, nil).Read()
	return result.Rows, result.Err
}

// repeat runs a client until accept returns true or the timeout expires, and prints the last result.
func (s *story) repeat(args []string, timeout time.Duration, accept func(cluster.Result) bool) (accepted bool) {
	deadline := time.Now().Add(timeout)
	for delay := 100 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		r := s.run(args)
		if accepted = accept(r); accepted || time.Now().After(deadline) {
			s.print(r)
			return accepted
		}
		time.Sleep(delay)
	}
}

func await(ts *testscript.TestScript, negated bool, args []string) {
	if len(args) < 2 {
		ts.Fatalf("usage: await PATTERN CLIENT...")
	}
	s := storyOf(ts)
	pattern := s.compile(args[0])
	if !s.repeat(args[1:], cluster.Timeout, func(r cluster.Result) bool {
		matches := pattern.MatchString(r.Stdout + r.Stderr)
		if negated {
			return r.Code == 0 && !matches
		}
		return matches
	}) {
		ts.Fatalf("timed out after %s\n%s", cluster.Timeout, s.cluster.Dump())
	}
}

func (s *story) capture(args []string) {
	m := s.compile(args[1]).FindStringSubmatch(s.ts.ReadFile("stdout"))
	if len(m) < 2 {
		s.ts.Fatalf("the standard output has no submatch of %q", args[1])
	}
	s.ts.Setenv(args[0], m[1])
}

// compile compiles a regular expression in which ^ and $ match at every line, as in testscript's own commands.
func (s *story) compile(pattern string) *regexp.Regexp {
	compiled, err := regexp.Compile("(?m)" + pattern)
	s.ts.Check(err)
	return compiled
}
