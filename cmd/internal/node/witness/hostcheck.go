package witness

import (
	"fmt"
	"os"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// maxCAFile limits the size of a tls_ca_file, which ramd reads into its own memory.
const maxCAFile = 16 * pg.MB

// CheckHost tests the spec's requirements on the host of the named node, if that is a WAL witness.
func CheckHost(c *spec.Cluster, node string) []state.HostFinding {
	if n, _ := c.Node(node); !n.IsWALWitness() || !c.ManagesTLS() {
		return nil
	}
	if err := checkCAFile(c.Postgres.TLSCAFile); err != nil {
		return []state.HostFinding{{Object: "postgres", Attributes: []string{"tls_ca_file"}, Text: err.Error()}}
	}
	return nil
}

// checkCAFile rejects a CA file that is missing, or whose reading might never end and so delay a promise. It accepts an
// empty path.
func checkCAFile(path string) error {
	if path == "" {
		return nil
	}
	info, err := os.Stat(path)
	isFile := err == nil && info.Mode().IsRegular()
	if isFile && info.Size() > 0 && pg.Bytes(info.Size()) <= maxCAFile {
		return nil
	}
	return fmt.Errorf("the CA file %s is missing or invalid: copy it from the host of a data node", path)
}
