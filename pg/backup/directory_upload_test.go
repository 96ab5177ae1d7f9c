package backup

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"testing"
)

func TestAnObjectIsNotReplacedOnAFileSystemWithoutHardLinks(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	publish := func(content string) error {
		if err := root.WriteFile("temporary", []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return (&fileUpload{root: root, temp: "temporary", name: "object"}).renameNoReplace(syscall.EPERM)
	}
	if err := publish("first"); err != nil {
		t.Fatal(err)
	}
	if err := publish("second"); !errors.Is(err, fs.ErrExist) {
		t.Errorf("got the error %v, want fs.ErrExist", err)
	}
	if content, err := root.ReadFile("object"); string(content) != "first" {
		t.Errorf("got the content %q and the error %v, want the first content", content, err)
	}
}
