package backups

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/testscripts/cluster"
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

	t.Run("a rebuild does not begin empty", func(t *testing.T) {
		rebuilt := cluster.New(t, withEmptyMain("main").String())
		rebuilt.Start("a")
		rebuilt.AwaitFormed()
		rebuilt.Apply("", "--detach")
		rebuilt.Await("the rebuild is blocked", cluster.Blocked(`repository = "offsite"`))
		rebuilt.Apply(withEmptyMain("offsite").String(), "--detach")
		rebuilt.AwaitConverged()
		rebuilt.CheckValue("SELECT string_agg(name, ', ') FROM marks", "one, two, three")
	})
	c.Part("a gap in it is reported", func(t *testing.T) {
		removeFromRepository(t, object(segments[1]))
		c.CtlOK("backup", "keep", id, "--repository", "offsite", "--until", "2999-01-01") // any job causes another check
		awaitUnhealthy(c, "could not be rebuilt from repository offsite", segments[1])
	})
}
