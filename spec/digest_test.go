package spec_test

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec"
)

// The files are stored specs in the original format: one with every field, and a minimal one. Never update a file or
// its digest; see the comment of type Cluster.
func TestDigestOfAnOldSpecNeverChanges(t *testing.T) {
	digests := map[string]string{
		"testdata/old-spec-full.json":  "sha256:7d2e791ea020f3446650f23320600fea839597a81debbed6bc33f7be12f8f5a2",
		"testdata/old-spec-small.json": "sha256:c32a40d74d39e7dd01914c0e285d0b568a1851a932f87275a2fd7b469eb42835",
	}
	for file, digest := range digests {
		t.Run(file, func(t *testing.T) {
			old, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var c spec.Cluster
			if err := json.Unmarshal(old, &c); err != nil {
				t.Fatalf("a stored spec can no longer be decoded: %v", err)
			}
			now, err := json.MarshalIndent(c, "", "  ")
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(old), string(now)+"\n"); diff != "" {
				t.Errorf("an old spec is encoded differently: give a new field the JSON option omitempty, and let its zero value mean the default (-old +now):\n%s", diff)
			}
			if got := c.Digest(); got != digest {
				t.Errorf("the digest of an old spec is %s, want %s", got, digest)
			}
		})
	}
}
