package backup

import (
	"bytes"
	"errors"
	"io"
	"os/exec"
	"strings"
	"testing"

	"filippo.io/age"
)

// TestStandardToolsReadObjects verifies the claim in README.md that objects can be read without ram.
func TestStandardToolsReadObjects(t *testing.T) {
	commands := map[string]string{"zstd": "zstd -dc", "lz4": "lz4 -dc", "none": "zstd -dc"}
	for _, c := range encodings(t) {
		command := strings.Fields(commands[c.Compression])
		if _, err := exec.LookPath(command[0]); err != nil {
			t.Run(c.label(), func(t *testing.T) {
				t.Skipf("needs %s: run .ci/install/prerequisites.sh --integration as root", command[0])
			})
			continue
		}
		for _, content := range [][]byte{nil, []byte("x"), sample(3*testChunk + 1)} {
			s := storeSample(t, c, content)
			var compressed io.Reader = bytes.NewReader(s.good)
			if c.KeyFile != "" {
				var err error
				if compressed, err = age.Decrypt(compressed, s.r.key.identities...); err != nil {
					t.Fatal(err)
				}
			}
			var stdout, stderr bytes.Buffer
			tool := exec.Command(command[0], command[1:]...)
			tool.Stdin, tool.Stdout, tool.Stderr = compressed, &stdout, &stderr
			if err := tool.Run(); err != nil || stderr.Len() > 0 || !bytes.Equal(stdout.Bytes(), content) {
				t.Errorf("%s of %s with %d bytes gives %d: %v %s", command[0], c.label(), len(content), stdout.Len(), err, stderr.Bytes())
			}
		}
	}
}

func TestUncompressedFramesAreValidZstd(t *testing.T) {
	for _, size := range []int{0, 1, maxZstdBlock - 1, maxZstdBlock, maxZstdBlock + 1, defaultChunk} {
		content := sample(defaultChunk)[:size]
		var frame bytes.Buffer
		noError(t, new(codec).rawZstdFrame(&frame, content))
		if got, err := newDecoder(zstdExt)(nil, frame.Bytes()); err != nil || !bytes.Equal(got, content) {
			t.Errorf("a frame of %d bytes is decoded as %d: %v", size, len(got), err)
		}
		tool := exec.Command("zstd", "-dc")
		tool.Stdin = &frame
		got, err := tool.Output()
		if errors.Is(err, exec.ErrNotFound) {
			continue
		}
		if err != nil || !bytes.Equal(got, content) {
			t.Errorf("zstd decodes a frame of %d bytes as %d: %v", size, len(got), err)
		}
	}
}

// TestStandardToolsCheckARecord tests the command in README.md that checks a record.
func TestStandardToolsCheckARecord(t *testing.T) {
	text, err := encodeRecord(exampleEntry(t, exampleStart), nil)
	if err != nil {
		t.Fatal(err)
	}
	tool := exec.Command("sh", "-c", "head -n -2 | sha256sum")
	tool.Stdin = bytes.NewReader(text)
	sum, err := tool.Output()
	if err != nil {
		t.Fatal(err)
	}
	if want := strings.Fields(string(sum))[0]; !strings.HasSuffix(string(text), sumLine+want+"\"\n}\n") {
		t.Errorf("sha256sum prints %s; the record ends in %s", want, text[len(text)-90:])
	}
}
