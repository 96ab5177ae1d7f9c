package adoption

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// migrationGuide runs the commands of examples/guides/migration.md.
type migrationGuide struct {
	text    string
	env     []string
	timeout time.Duration
}

// block returns the first code block after a heading.
func (g migrationGuide) block(t *testing.T, heading string) string {
	t.Helper()
	found := regexp.MustCompile("(?s)# " + heading + "\n.*?```\\w+\n(.*?)```").FindStringSubmatch(g.text)
	if found == nil {
		t.Fatalf("the guide has no block under %q", heading)
	}
	return found[1]
}

// shell runs a script until its first error, and returns its output.
func (g migrationGuide) shell(t *testing.T, script string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), g.timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = t.TempDir()
	cmd.Env = g.env
	cmd.WaitDelay = time.Second
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// follow runs the blocks under the headings.
func (g migrationGuide) follow(t *testing.T, headings ...string) {
	t.Helper()
	for _, heading := range headings {
		if output, err := g.shell(t, g.block(t, heading)); err != nil {
			t.Fatalf("%s: %v\n%s", heading, err, output)
		}
	}
}

// checkNextOrder checks that the application can write only to the cluster, and the number of its next order.
func (g migrationGuide) checkNextOrder(t *testing.T, want string) {
	t.Helper()
	const insert = ` -qAtc 'INSERT INTO "Orders" DEFAULT VALUES RETURNING id'`
	if got, err := g.shell(t, `psql "$TARGET"`+insert); err != nil || strings.TrimSpace(got) != want {
		t.Errorf("the next order is %q, want %s: %v", got, want, err)
	}
	rejection, _ := g.shell(t, `psql "$SOURCE user=app"`+insert)
	cluster.CheckContains(t, rejection, "permission denied for database")
}

func TestTheMigrationGuide(t *testing.T) {
	t.Parallel()
	s := cluster.OneNode
	s.Postgres = "hba = [\"host shop app all scram-sha-256\"]\n"
	c := cluster.NewHealthy(t, s)
	binDir := pgtest.BinDirOf(t, pgtest.Major(t))
	source := c.StartOrigin("source", binDir)
	source.Admin("CREATE EXTENSION citext")
	source.App(
		`CREATE TABLE "Orders" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, t citext, at timestamptz DEFAULT now())`,
		`INSERT INTO "Orders" (t) SELECT generate_series(1, 100)::text`,
		"CREATE TABLE events (id serial PRIMARY KEY) PARTITION BY RANGE (id)",
		"CREATE TABLE all_events PARTITION OF events DEFAULT",
		"INSERT INTO events DEFAULT VALUES")

	text, err := os.ReadFile("../../examples/guides/migration.md")
	if err != nil {
		t.Fatal(err)
	}
	programs, err := cluster.Programs()
	if err != nil {
		t.Fatal(err)
	}
	passFile := filepath.Join(t.TempDir(), "pgpass")
	passwords := fmt.Sprintf("*:*:*:app:%s\n*:*:*:migrator:%s\n", cluster.AppPassword, cluster.MigratorPassword)
	if err := os.WriteFile(passFile, []byte(passwords), 0o600); err != nil {
		t.Fatal(err)
	}
	g := migrationGuide{text: string(text), timeout: c.Timeout(), env: append(c.CtlEnv(),
		"PATH="+programs+":"+binDir+":"+os.Getenv("PATH"), "PGPASSFILE="+passFile, "PASSWORD="+cluster.MigratorPassword,
		"SOURCE=user=migrator dbname=shop host="+source.Host(), "TARGET=user=app dbname=shop host="+c.Host("a"),
	)}
	s.Cluster = strings.Replace(g.block(t, "Prepare"), "/etc/ram/app.password", source.AppPasswordFile, 1)
	c.Apply(s.String())

	c.Part("a subscription carries the writes until the source is closed", func(t *testing.T) {
		g.follow(t, "Subscribe")
		source.App(`INSERT INTO "Orders" DEFAULT VALUES`, `DELETE FROM "Orders" WHERE id < 10`, "UPDATE events SET id = 0")
		g.follow(t, "Close the source", "Switch", "Compare and finish")
		g.checkNextOrder(t, "102")
		if slots := source.Admin("SELECT slot_name FROM pg_replication_slots"); slots != "" {
			t.Errorf("the source still has the slots %s", slots)
		}
	})
	c.Part("the comparison finds a changed value", func(t *testing.T) {
		c.ExecIn("a", "shop", "UPDATE public.events SET id = 7")
		output, err := g.shell(t, g.block(t, "Compare and finish"))
		if err == nil || !strings.Contains(output, "> public.all_events|1|") {
			t.Errorf("got %v, want a difference in all_events:\n%s", err, output)
		}
	})
	c.Part("pg_dump copies the closed source", func(t *testing.T) {
		c.ExecIn("a", "shop", `DROP TABLE public."Orders", public.events`)
		g.follow(t, "A small database", "Compare and finish")
		g.checkNextOrder(t, "102")
	})
	c.Part("so does pgcopydb", func(t *testing.T) {
		cluster.NeedPrograms(t, "pgcopydb")
		c.ExecIn("a", "shop", `DROP TABLE public."Orders", public.events`)
		g.follow(t, "With pgcopydb", "Compare and finish")
		g.checkNextOrder(t, "102")
	})
}
