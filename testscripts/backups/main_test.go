package backups

import (
	"os"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }
