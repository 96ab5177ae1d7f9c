package membership

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestMain runs the tests, unless the test binary has been started as an impostor.
func TestMain(m *testing.M) {
	var other impostor
	if json.Unmarshal([]byte(os.Getenv(impostorVariable)), &other) == nil {
		fmt.Fprintln(os.Stderr, other.run())
		os.Exit(1)
	}
	os.Exit(cluster.Main(m))
}
