package maintenance

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// externalPoolers are external PgBouncers, one per node, managed with the commands from
// examples/guides/reference/clients.md.
type externalPoolers struct {
	dir string
	as  sysuser.User // the PostgreSQL system user
}

func newExternalPoolers(t *testing.T) externalPoolers {
	t.Helper()
	o := externalPoolers{dir: testenv.TempDir(t)}
	var err error
	if o.as, err = sysuser.LookUp(""); err != nil {
		t.Fatal(err)
	}
	guide, err := os.ReadFile("../../examples/guides/reference/clients.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"hold", "resume"} {
		o.write(t, name, o.fromGuide(t, string(guide), name+"-pgbouncer "), 0o755)
	}
	return o
}

// fromGuide returns the guide's command whose comment begins with name, adapted to these PgBouncers.
func (o externalPoolers) fromGuide(t *testing.T, guide, name string) string {
	t.Helper()
	for block := range strings.SplitSeq(guide, "```") {
		if script, ok := strings.CutPrefix(block, "sh\n"); ok && strings.Contains(script, "# "+name) {
			return strings.NewReplacer("/var/run/postgresql", o.dir+"/$RAM_NODE", "/etc/pgbouncer",
				o.dir+"/$RAM_NODE").Replace(script)
		}
	}
	t.Fatalf("the guide has no command %s", name)
	return ""
}

func (o externalPoolers) write(t *testing.T, name, text string, mode os.FileMode) {
	t.Helper()
	file := filepath.Join(o.dir, name)
	err := errors.Join(testenv.WriteProgram(file+".new", []byte(text)), os.Chmod(file+".new", mode))
	if err == nil && o.as.Other {
		err = os.Chown(file+".new", int(o.as.UID), int(o.as.GID))
	}
	if err == nil {
		err = os.Rename(file+".new", file)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// start starts a node's PgBouncer, without the primary's address.
func (o externalPoolers) start(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	dir := filepath.Join(o.dir, node)
	err := os.Mkdir(dir, 0o755)
	if err == nil && o.as.Other {
		err = os.Chown(dir, int(o.as.UID), int(o.as.GID))
	}
	if err != nil {
		t.Fatal(err)
	}
	o.write(t, node+"/primary.ini", "", 0o600)
	o.write(t, node+"/users", "\"app\" \"secret\"\n", 0o600)
	o.write(t, node+"/pgbouncer.ini", fmt.Sprintf(`[databases]
%%include %[1]s/primary.ini
[pgbouncer]
listen_addr = %[2]s
listen_port = 6432
unix_socket_dir = %[1]s
auth_type = scram-sha-256
auth_file = %[1]s/users
pool_mode = transaction
server_login_retry = 0.1
`, dir, c.Host(node)), 0o600)
	cmd := exec.Command("pgbouncer", dir+"/pgbouncer.ini")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: o.as.Credential()}
	testenv.Start(t, cmd)
}

func (o externalPoolers) spec(timeout string) string {
	return cluster.Spec{
		Nodes: cluster.ABC, Postgres: "    hba = [\"host all all 127.0.0.0/8 scram-sha-256\"]\n",
		Cluster: fmt.Sprintf("  pooler {\n    hold_timeout = %q\n    hook {\n"+
			"      hold   = [\"%s/hold\"]\n      resume = [\"%[2]s/resume\"]\n    }\n  }\n", timeout, o.dir),
	}.String()
}

// awaitHookWarning waits until the status has a hook warning that contains text, or has none if text is empty.
func awaitHookWarning(c *cluster.Cluster, text string) {
	c.Await("the warnings about the hook match "+text, func(s status.Status) error {
		all := strings.Join(s.Warnings, "\n")
		if strings.Contains(all, "because the hook fails") != (text != "") || !strings.Contains(all, text) {
			return fmt.Errorf("warnings: %q", s.Warnings)
		}
		return nil
	})
}

// awaitSale waits until a client of a node's pooler can write a row. A pooler that was not held uses the old primary
// until its resume command has finished, which the switchover does not wait for.
func awaitSale(t *testing.T, c *cluster.Cluster, node string, row int64) {
	t.Helper()
	c.Until("the clients of node "+node+" can write", func() bool {
		conn := workload.ConnectPooled(t, c, node)
		defer conn.Close(t.Context())
		err := workload.InsertSale(conn, row)
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
}

func TestExternalPoolers(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	cluster.NeedPrograms(t, "pgbouncer")
	o := newExternalPoolers(t)
	c := cluster.New(t, o.spec("30s"))
	for _, node := range cluster.ABC {
		o.start(t, c, node)
	}
	c.Start(cluster.ABC...)
	c.Apply("")
	workload.CreateShop(t, c)
	c.Part("clients see no errors during planned changes", func(t *testing.T) {
		s := startPooledClients(t, c, 2, cluster.ABC...)
		for range 3 {
			c.CtlOK("switchover", "--auto-approve")
			c.AwaitConverged()
		}
		c.CtlOK("restart", c.AwaitConverged().Primary, "--auto-approve")
		s.close(t, c)
		awaitHookWarning(c, "")
	})
	c.Part("a process that was killed during a hold resumes clients when it restarts", func(t *testing.T) {
		s := startPooledClients(t, c, 2, cluster.ABC...)
		now := c.AwaitConverged()
		busy := cluster.Except(cluster.ABC, now.Primary)[0]
		ended := whileClientsWait(t, c, c.Leader(), busy, func() {
			if err := syscall.Kill(c.FindProcess(now.Primary, "ramd pooler write").PID, syscall.SIGKILL); err != nil {
				t.Error(err)
			}
		})
		<-ended
		c.AwaitConverged()
		s.cancel()
		s.clients.Wait()
		for _, node := range cluster.ABC {
			awaitSale(t, c, node, -1)
		}
		s.checkResumed(t, c)
	})
	hold, err := os.ReadFile(filepath.Join(o.dir, "hold"))
	if err != nil {
		t.Fatal(err)
	}
	for _, wrong := range []struct{ name, command, warning string }{
		{"fails", "exit 3", "the hold command failed at 20"},
		{"hangs", "sleep 1000", "the hold command was still running"},
	} {
		c.Part("a command that "+wrong.name+" blocks neither the change nor clients, and is reported", func(t *testing.T) {
			o.write(t, "hold", "#!/bin/sh\n"+wrong.command+"\n", 0o755)
			c.Apply(o.spec("2s"))
			before := c.AwaitConverged()
			c.CtlOK("switchover", "--auto-approve")
			if now := c.AwaitConverged(); now.Term == before.Term {
				t.Error("the primary has not changed")
			}
			awaitHookWarning(c, wrong.warning)
			awaitSale(t, c, "a", 1)
		})
	}
	c.Part("the warning ends when the command works again", func(t *testing.T) {
		o.write(t, "hold", string(hold), 0o755)
		c.Apply(o.spec("30s")) // on a busy machine, the working command may need more than 2 s
		c.AwaitConverged()
		awaitHookWarning(c, "the hold command was still running")
		c.CtlOK("switchover", "--auto-approve")
		c.AwaitConverged()
		awaitHookWarning(c, "")
	})
}
