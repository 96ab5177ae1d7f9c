package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// hasCondition returns a condition that holds if the status has a message with a code and a part, or has no condition
// with that code if part is empty.
func hasCondition(code state.ConditionCode, part string) cluster.Condition {
	return func(s status.Status) error {
		found := slices.ContainsFunc(s.Conditions, func(c state.Condition) bool {
			return c.Code == code && strings.Contains(c.Message, part)
		})
		if found != (part != "") {
			return fmt.Errorf("the conditions are %v", s.Conditions)
		}
		return nil
	}
}

func TestOneHostsFileIsNotTheDesiredState(t *testing.T) {
	cluster.NeedRoot(t)
	t.Parallel()
	c := cluster.New(t, "")
	dir := c.Dir("local")
	fileOf := c.UnshareDir(dir)
	setPassword := func(t *testing.T, password string, nodes ...string) {
		for _, node := range nodes {
			if err := os.WriteFile(fileOf(node, "app.password"), []byte(password+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	// The result is empty if the server is unreachable.
	validPasswords := func(node string) string {
		return strings.Join(slices.DeleteFunc([]string{"first", "second", "third"}, func(password string) bool {
			conn, err := pgx.Connect(t.Context(), fmt.Sprintf("host=%s dbname=postgres user=app password=%s", c.Host(node), password))
			if err != nil {
				return true
			}
			conn.Close(t.Context())
			return false
		}), " ")
	}
	awaitPassword := func(node, password string) {
		c.Until("only the password "+password+" is valid", func() bool { return validPasswords(node) == password })
	}
	s := cluster.Spec{Nodes: cluster.ABC, Postgres: `hba = ["host all app all scram-sha-256"]` + "\n"}
	specWith := func(attributes, blocks string) string {
		s.Cluster = fmt.Sprintf("role \"app\" {\nlogin = true\npassword_file = %q\n%s\n}\n%s",
			filepath.Join(dir, "app.password"), attributes, blocks)
		return s.String()
	}
	setPassword(t, "first", cluster.ABC...)
	c.SetSpec(specWith("", ""))
	c.Start(cluster.ABC...)
	c.AwaitFormed()

	c.Part("the first apply rejects a repository that is not shared", func(t *testing.T) {
		blocks := cluster.RepositoryAt("file://"+filepath.Join(dir, "backups")) + `archive { repository = "main" }` + "\n"
		if err := c.TryApply(specWith("", blocks)).FailedWith("is not shared with node a"); err != nil {
			t.Error(err)
		}
		if entries, _ := os.ReadDir(fileOf("b", "")); len(entries) != 1 {
			t.Errorf("the check has left files: %v", entries)
		}
	})
	c.Apply(specWith("", ""))
	c.CheckHealthy()
	awaitPassword("a", "first")

	c.Part("a new primary that has missed a change keeps the new password", func(t *testing.T) {
		c.StopPostgres("c")
		setPassword(t, "second", "a", "b")
		awaitPassword("a", "second")
		c.Start("c")
		c.Await("the outdated file is reported", hasCondition("file_differs", "node c has a copy of"))
		c.AwaitConverged()
		c.CtlOK("switchover", "--to", "c", "--auto-approve")
		c.AwaitHealthFailure("node c has an outdated copy")
		// The end of this change shows that the new primary has compared the role with the spec.
		c.Apply(specWith("createdb = true", ""))
		if got := validPasswords("c"); got != "second" {
			t.Errorf("the valid passwords are %q, want second", got)
		}
	})
	c.Part("a later change takes effect on that primary", func(t *testing.T) {
		setPassword(t, "third", cluster.ABC...)
		awaitPassword("c", "third")
		c.Await("the files are equal", hasCondition("file_differs", ""))
	})
	c.Part("all hosts return to an earlier password", func(t *testing.T) {
		setPassword(t, "first", cluster.ABC...)
		awaitPassword("c", "first")
	})
	c.Part("the expiry of a password is a condition before and after", func(t *testing.T) {
		validUntil := func(d time.Duration) string {
			return fmt.Sprintf("createdb = true\nvalid_until = %q", time.Now().Add(d).UTC().Format(time.RFC3339))
		}
		c.Apply(specWith(validUntil(72*time.Hour), ""))
		c.Await("the expiry is announced", hasCondition("password_expiring", "role app"))
		c.Apply(specWith(validUntil(5*time.Second), ""))
		c.Await("the expiry is reported", hasCondition("password_expired", "role app"))
		awaitPassword("c", "")
		c.Apply(specWith("createdb = true", ""))
		c.Await("the password is valid", hasCondition("password_expired", ""))
		awaitPassword("c", "first")
	})
	c.Part("a directory is compared on a node that was down during the plan", func(t *testing.T) {
		c.Stop("a")
		c.Until("another node leads", func() bool {
			now, ok := c.Status()
			return ok && now.Raft.Leader != "" && now.Raft.Leader != "a"
		})
		// Links make the directory common to b and c only.
		shared := c.Dir("shared")
		for _, err := range []error{
			os.Mkdir(shared, 0o755), os.Symlink(shared, fileOf("b", "mount")), os.Symlink(shared, fileOf("c", "mount")),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		blocks := cluster.RepositoryAt("file://"+filepath.Join(dir, "mount", "backups")) +
			fmt.Sprintf("backup \"nightly\" {\nrepository = \"main\"\nschedule = %q\n}\n", cluster.Never)
		c.Apply(specWith("createdb = true", blocks), "--detach")
		c.Start("a")
		c.AwaitHealthFailure("is not shared with node c")
		if err := os.Symlink(shared, fileOf("a", "mount")); err != nil {
			t.Fatal(err)
		}
		c.Await("the directory is shared", hasCondition(state.RepositoryNotShared, ""))
	})
}
