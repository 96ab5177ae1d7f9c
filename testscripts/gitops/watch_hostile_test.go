package gitops

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// doublingLocals returns local values that double in size, up to 16 TB.
func doublingLocals() string {
	var text strings.Builder
	text.WriteString("locals {\n  n0 = \"0123456789abcdef\"\n")
	for i := 1; i <= 40; i++ {
		fmt.Fprintf(&text, "  n%d = \"${local.n%d}${local.n%[2]d}\"\n", i, i-1)
	}
	return text.String() + "}\n"
}

// withstandHostileFiles writes malicious spec files to the hosts.
func (w *watched) withstandHostileFiles(spec string) {
	tagged := func(value string) string {
		return strings.Replace(spec, "    host = \"@a\"\n", "    host = \"@a\"\n    tags = { x = "+value+" }\n", 1)
	}
	checkUnchanged := func(t *testing.T, revision uint64) {
		t.Helper()
		if diff := cmp.Diff(cluster.ABC, w.Running()); diff != "" {
			t.Fatalf("running ramds (-want +got):\n%s", diff)
		}
		w.checkRevisionStays(t, revision)
		w.Write()
	}

	w.Part("an expression that exhausts memory changes nothing and crashes no ramd", func(t *testing.T) {
		revision := w.revision()
		w.write(t, tagged("length(setproduct(range(1000), range(1000), range(1000)))"), cluster.ABC...)
		for _, node := range cluster.ABC {
			w.awaitWatch("node "+node, "error in function call")
		}
		w.write(t, doublingLocals()+spec, cluster.ABC...)
		for _, node := range cluster.ABC {
			w.awaitWatch("node "+node, "expressions cannot be evaluated")
		}
		checkUnchanged(t, revision)
		for _, command := range []string{"validate", "plan"} {
			r := w.Ctl(command, w.SpecFile("a"))
			if r.Code != 1 || !strings.Contains(r.Stderr, "expressions cannot be evaluated") {
				t.Errorf("ramctrl %s: %s", command, r)
			}
		}
	})

	w.Part("a ramd starts from its saved state while its spec file is invalid", func(t *testing.T) {
		revision := w.revision()
		for reason, text := range map[string]string{
			"expressions cannot be evaluated": doublingLocals() + spec,
			"this node belongs to cluster":    strings.Replace(spec, `cluster "test"`, `cluster "other"`, 1),
			"makes node c a witness": strings.Replace(spec, "    host = \"@c\"\n",
				"    host = \"@c\"\n    witness = true\n", 1),
		} {
			w.Stop("c")
			w.write(t, text, "c")
			w.start("c")
			w.AwaitLog("c", fmt.Sprintf("ramd has started with revision %d: ", revision))
			w.AwaitLog("c", reason)
			checkUnchanged(t, revision)
			w.CheckHealthy()
		}
	})

	w.Part("a spec does not publish files that only root may read", func(t *testing.T) {
		if os.Geteuid() != 0 {
			t.Skip("needs root")
		}
		revision := w.revision()
		secret := filepath.Join(w.Dir("a"), "rootsecret")
		if err := os.WriteFile(secret, []byte("s3cret"), 0o600); err != nil {
			t.Fatal(err)
		}
		for value, reason := range map[string]string{
			`file("rootsecret")`:  "only root may read it",
			`file("/etc/shadow")`: "in the spec's directory and below",
		} {
			w.write(t, tagged(value), "a")
			w.awaitWatch("node a", reason)
		}
		checkUnchanged(t, revision)
		response, err := http.Get("http://" + w.Addr("a") + "/health")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if text, err := io.ReadAll(response.Body); err != nil || strings.Contains(string(text), "s3cret") {
			t.Errorf("/health returned %s, %v", text, err)
		}
	})

	w.Part("the problem clears when the files are repaired", func(t *testing.T) {
		revision := w.revision()
		w.write(t, spec, cluster.ABC...)
		w.awaitAgreement()
		w.checkRevisionStays(t, revision)
	})
}
