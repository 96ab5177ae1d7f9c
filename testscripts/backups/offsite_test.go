package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// offsiteBlocks has the URLs of two repositories, a schedule, and the repository of a rebuild as its arguments.
const offsiteBlocks = `repository "main" { url = %q }
repository "offsite" { url = %q }
archive {
  repository = "main"
  copy_to    = ["offsite"]
}
backup "remote" {
  repository = "offsite"
  schedule   = %q
}
bootstrap {
  restore {
    repository = %q
    if_exists  = true
  }
}
`

func TestTheSecondRepositoryReplacesTheFirst(t *testing.T) {
	t.Parallel()
	offsite, offsiteURL := cluster.EmptyRepository(t)
	// withEmptyMain returns a spec with a new first repository.
	withEmptyMain := func(source string) cluster.Spec {
		_, url := cluster.EmptyRepository(t)
		s := cluster.OneNode
		s.Parameters = "track_commit_timestamp = \"on\"\n"
		s.Cluster += fmt.Sprintf(offsiteBlocks, url, offsiteURL, cluster.Never, source)
		return s
	}
	c := cluster.NewHealthy(t, withEmptyMain("main"))
	id := c.BackUp()
	var segments []string
	for _, name := range []string{"one", "two", "three"} {
		mark(t, c, "a", name)
		segments = append(segments, c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0])
	}
	object := func(segment string) string { return filepath.Join(offsite, "wal", "*", "*", segment+".*") }
	for _, segment := range segments {
		c.Until("the second repository has "+segment, func() bool {
			found, _ := filepath.Glob(object(segment))
			return len(found) == 1
		})
	}

	c.Part("a verification replays its WAL", func(t *testing.T) {
		end := c.RunJob("verify", "--repository", "offsite").Result.LSN
		if got := c.Query("a", "SELECT pg_walfile_name($1::text::pg_lsn)", end.String())[0]; got < segments[2] {
			t.Errorf("it ended in %s, before %s", got, segments[2])
		}
	})
	t.Run("a rebuild does not begin empty", func(t *testing.T) {
		rebuilt := cluster.New(t, withEmptyMain("main").String())
		rebuilt.Start("a")
		rebuilt.AwaitFormed()
		rebuilt.Apply("", "--detach")
		rebuilt.Await("the rebuild is blocked", cluster.Blocked(`repository = "offsite"`))
		outside := newOutside(t)
		applied := rebuilt.TryApply(outside.addTo(withEmptyMain("offsite")).String())
		cluster.CheckContains(t, applied.String(), "the endpoint and notifications are suspended", "ramctrl backup claim")
		rebuilt.AwaitConverged()
		rebuilt.CheckValue("SELECT string_agg(name, ', ') FROM marks", "one, two, three")

		rebuilt.Part("it acts on the outside only after the claim", func(t *testing.T) {
			rebuilt.Until("the command is due", func() bool {
				return strings.Contains(rebuilt.Ctl("status").Stdout, "the command is suspended")
			})
			awaitUnhealthy(rebuilt, "endpoint: no node holds it", "ramctrl backup claim")
			if effects := outside.effects(); len(effects) > 0 {
				t.Errorf("the copy has caused %q", effects)
			}
			rebuilt.CtlOK("backup", "claim", "--end-isolation", "--auto-approve")
			rebuilt.Until("all three have acted", func() bool { return len(outside.effects()) == 3 })
		})
	})
	// This copy is made while the WAL is complete, and claims the repository last.
	outside := newOutside(t)
	heir := newEmptyCluster(t, outside.addTo(withEmptyMain("offsite")))
	c.Part("a gap in it is reported", func(t *testing.T) {
		c.CtlOK("pause") // or ram would end the gap with a backup
		removeFromRepository(t, object(segments[1]))
		c.CtlFails([]string{id + " is intact", "lacks WAL file " + segments[1]}, "backup", "verify", "--repository", "offsite")
		awaitUnhealthy(c, "could not be rebuilt from repository offsite", segments[1])
	})
	heir.Part("the claim of the repository ends the isolation too", func(t *testing.T) {
		cluster.CheckContains(t, heir.CtlOK("backup", "claim", "--repository", "main", "--auto-approve"), "still isolated")
		cluster.CheckContains(t, heir.CtlOK("backup", "claim", "--repository", "offsite", "--auto-approve"), "isolation has ended")
		heir.Until("the cluster acts on the outside", func() bool { return len(outside.effects()) > 0 })
	})
}

// outside is a directory in which an archive_command, an endpoint and a notify block each leave a file.
type outside string

func newOutside(t *testing.T) outside {
	dir := testenv.TempDir(t)
	// The host policy of the tests allows only commands in temporary directories.
	err := errors.Join(os.Mkdir(dir+"/bin", 0o755), os.Mkdir(dir+"/effects", 0o755), os.Chmod(dir+"/effects", 0o777),
		testenv.WriteProgram(dir+"/bin/touch", []byte("#!/bin/sh\n: >\"$1\"\n")))
	if err != nil {
		t.Fatal(err)
	}
	return outside(dir)
}

func (o outside) addTo(s cluster.Spec) cluster.Spec {
	s.Parameters += fmt.Sprintf("archive_command = \"touch %s/effects/archived\"\n", o)
	s.Cluster += fmt.Sprintf(`endpoint {
  names   = ["localhost"]
  command = ["%s/bin/touch", "%[1]s/effects/moved"]
}
notify "pager" {
  command = ["%[1]s/bin/touch", "%[1]s/effects/notified"]
  events  = ["all"]
}
`, o)
	return s
}

func (o outside) effects() []string {
	files, _ := filepath.Glob(filepath.Join(string(o), "effects", "*"))
	return files
}
