package devcluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/renameio/v2"
)

func TestTheTokenFileFollowsARotation(t *testing.T) {
	p := &clusterDir{dir: t.TempDir(), savedState: savedState{Nodes: []member{{Name: "a"}, {Name: "b"}}}}
	written := time.Unix(1e9, 0)
	write := func(node, token string) {
		t.Helper()
		written = written.Add(time.Minute)
		path := filepath.Join(p.data(node), "admin.token")
		err := errors.Join(os.MkdirAll(p.data(node), 0o755), renameio.WriteFile(path, []byte(token), 0o600),
			os.Chtimes(path, written, written))
		if err != nil {
			t.Fatal(err)
		}
	}
	link := func() {
		t.Helper()
		if err := p.linkToken(); err != nil {
			t.Fatal(err)
		}
	}
	check := func(when, want string) {
		t.Helper()
		if got, err := os.ReadFile(p.tokenFile()); string(got) != want {
			t.Errorf("%s, the token is %q (%v), want %q", when, got, err, want)
		}
	}

	// An earlier ramctrl has left a copy.
	if err := os.WriteFile(p.tokenFile(), []byte("first"), 0o600); err != nil {
		t.Fatal(err)
	}
	write("a", "first")
	write("b", "first")
	link()
	check("at the start", "first")

	write("a", "second")
	write("b", "second")
	check("after a rotation", "second")

	write("a", "third")
	link()
	check("after a rotation without node b", "third")
}
