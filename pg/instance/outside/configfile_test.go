package outside_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/outside"
)

func TestUserConfigFilesAreNeverLost(t *testing.T) {
	const users = "# gr\xfc\xdfe\nhost all all all md5\n"
	for _, c := range []struct {
		name, before, next, beside string
	}{
		{"settings that stay in the file are not saved", users, "host replication x all md5\n" + users, ""},
		{"a replaced file is saved", users, "host all all all scram-sha-256\n", users},
		{"an empty file", "", "x x y\n", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "pg_hba.conf")
			read := func(path string) string {
				text, _ := os.ReadFile(path)
				return string(text)
			}
			text, err := json.Marshal(outside.ConfigFile{Path: path, Text: []byte(c.next), Mode: 0o640, Replaced: []byte(c.before)})
			var f outside.ConfigFile
			if err != nil || json.Unmarshal(text, &f) != nil {
				t.Fatal(err)
			}
			if err := f.Write(sysuser.User{}); err != nil || read(path) != c.next {
				t.Errorf("after Write: got %q, %v; want the new text", read(path), err)
			}
			if err := f.Restore(sysuser.User{}); err != nil || read(path) != c.before {
				t.Errorf("after Restore: got %q, %v; want the previous text", read(path), err)
			}
			if err := f.SaveReplaced(sysuser.User{}); err != nil || read(path+".before-ram") != c.beside {
				t.Errorf("saved: %q, %v", read(path+".before-ram"), err)
			}
			if info, err := os.Stat(path); err != nil || info.Mode() != 0o640 {
				t.Errorf("Stat returned %v, %v; want mode 0640", info, err)
			}
		})
	}
}
