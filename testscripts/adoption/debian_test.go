package adoption

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// Debian keeps the configuration outside the data directory, accepts superuser connections only from the postgres
// account, and starts the server at boot. After the release, Debian's service manages the server again, with the files
// in /etc/postgresql.
func TestDebianServersAreAdoptedAndReleased(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t)
	cluster.NeedPrograms(t, "pg_createcluster")
	t.Parallel()
	c := cluster.New(t, cluster.Spec{Nodes: []string{"a", "b"}}.WithDefaults().String())
	etc := c.CreateDebian("a")
	standbyEtc := c.CloneDebian("a", "b")
	files := func(etc string) (texts []string) {
		for _, name := range []string{"postgresql.conf", "start.conf", "pg_hba.conf", "pg_ident.conf"} {
			text, err := os.ReadFile(filepath.Join(etc, name))
			if err != nil {
				t.Fatal(err)
			}
			texts = append(texts, string(text))
		}
		return texts
	}
	before, standbyBefore := files(etc), files(standbyEtc)
	const show = "SELECT setting FROM pg_settings WHERE name IN ('ssl', 'ssl_cert_file', 'work_mem') ORDER BY name"
	settings := c.SQLUnmanaged("a", "postgres", show)
	checkSettings := func() {
		t.Helper()
		for _, name := range []string{"a", "b"} {
			if now := c.SQLUnmanaged(name, "postgres", show); !slices.Equal(now, settings) {
				t.Errorf("node %s has %q, want %q as before", name, now, settings)
			}
		}
	}
	const unused = "# PostgreSQL does not read this one.\n"
	if err := os.WriteFile(filepath.Join(c.DataDir("a"), "pg_ident.conf"), []byte(unused), 0o644); err != nil {
		t.Fatal(err)
	}
	spec := c.Import(fmt.Sprintf("host=%s,%s user=postgres", filepath.Join(c.Dir("a"), "outside"),
		filepath.Join(c.Dir("b"), "outside")), "a", "b")
	if !strings.Contains(spec, "# conf.d/memory.conf:2") {
		t.Errorf("the spec does not name the source of work_mem:\n%s", spec)
	}
	spec = strings.Replace(spec, "hba = [", "hba = [\n\"host all nobody 192.0.2.0/24 reject\",", 1)
	c.SetSpec(spec)
	c.Start("a", "b")
	c.AwaitUnmanaged()

	plan := c.CtlOK("plan", c.SpecFile("a"))
	for _, part := range []string{
		"instead of " + filepath.Join(c.Dir("a"), "outside", "log"),
		"writes disabled into " + filepath.Join(etc, "start.conf"),
	} {
		if !strings.Contains(plan, part) {
			t.Errorf("the plan does not contain %q:\n%s", part, plan)
		}
	}
	wantChanged := []string{"cluster_name", "restart_after_crash", "wal_log_hints"}
	if changed := changedSettings(plan); !slices.Equal(changed, wantChanged) {
		t.Errorf("the plan changes the settings %q, want %q", changed, wantChanged)
	}
	c.Mark("b")
	c.Part("the host starts the server at boot until it is adopted", func(t *testing.T) {
		c.Apply(strings.Replace(spec, `"16MB"`, `"900GB"`, 1), "--detach") // only starting the server reveals the lack of memory
		c.Await("the reason is reported", cluster.Blocked("node b", "runs as it did before", "memory"))
		if after := files(standbyEtc); !slices.Equal(standbyBefore, after) {
			t.Errorf("Debian's files are %q, want %q as before", after, standbyBefore)
		}
	})
	writer := workload.StartWriter(t, c, "a")
	c.Apply(spec)
	c.CheckHealthy()
	for _, etc := range []string{etc, standbyEtc} {
		if now := files(etc)[1]; !strings.Contains(now, "\ndisabled") {
			t.Errorf("the host would start the server at boot: %q", now)
		}
		if seen, err := debianTool("pg_lsclusters", etc, "-h"); err != nil || !strings.Contains(seen, "online") {
			t.Errorf("pg_lsclusters: %s %v", seen, err)
		}
	}
	checkSettings()
	writer.End()
	writer.CheckLedger(t, c, "a", "b")
	writer.CheckPause(t)

	options := filepath.Join(etc, "pg_ctl.conf")
	if err := os.WriteFile(options, []byte("pg_ctl_options = '-o --work_mem=none'\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	c.CtlOK("release", "--auto-approve", "--detach")
	c.Until("ramctrl status reports why the server was not released", func() bool {
		status := c.Ctl("status").Stdout
		return strings.Contains(status, "failed to start on its own") &&
			strings.Contains(status, `invalid value for parameter "work_mem"`)
	})
	if after := files(etc); !slices.Equal(before[2:], after[2:]) {
		t.Errorf("after a failed release, Debian's files are %q, want %q as before", after, before)
	}
	if err := os.Remove(options); err != nil {
		t.Fatal(err)
	}
	writer.Start(t, "SELECT")
	if out := c.CtlOK("release", "--auto-approve"); !strings.Contains(out, "it runs as postgresql@") {
		t.Errorf("unexpected output of release:\n%s", out)
	}
	writer.End()
	writer.CheckPause(t)
	writer.CheckReleasedLedger(t, c, "a", "b")
	checkNothingLeft(t, c, "a", "b")
	checkSettings()
	c.CheckMark("b")
	for etc, before := range map[string][]string{etc: before, standbyEtc: standbyBefore} {
		after := files(etc)
		saved, err := os.ReadFile(filepath.Join(etc, "pg_hba.conf.before-ram")) // the spec has other rules
		if err != nil {
			t.Fatal(err)
		}
		if after[2] = string(saved); !slices.Equal(before, after) {
			t.Errorf("Debian's files are %q, want %q as before", after, before)
		}
	}
	for _, name := range []string{"postgresql.conf", "pg_hba.conf"} {
		if c.ReadData("a", name) != "" {
			t.Errorf("%s remains in the data directory", name)
		}
	}
	if text := c.ReadData("a", "pg_ident.conf"); text != unused {
		t.Errorf("an unused file is %q, want %q as before", text, unused)
	}
	c.Stop("a", "b")
	for _, etc := range []string{etc, standbyEtc} {
		if out, err := debianTool("pg_ctlcluster", etc, "stop"); err != nil {
			t.Errorf("pg_ctlcluster stop: %v\n%s", err, out)
		}
	}
}

// debianTool runs one of Debian's tools for the server whose configuration is in the directory etc.
func debianTool(program, etc, argument string) (string, error) {
	out, err := exec.Command(program, filepath.Base(filepath.Dir(etc)), filepath.Base(etc), argument).CombinedOutput()
	return string(out), err
}
