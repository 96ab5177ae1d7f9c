package release

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/outside"
)

func TestReleasedServerNeverUsesTheManagedConfiguration(t *testing.T) {
	for _, c := range []struct {
		name, configFile, kept string
		wantOriginal           bool
	}{
		{"the original postgresql.conf was saved", "postgresql.conf", "postgresql.conf", true},
		{"the saved file was deleted", "postgresql.conf", "", false},
		{"the original file was not replaced", "custom.conf", "", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir, err := os.MkdirTemp("", "ram") // the path of t.TempDir is too long for sockets
			if err == nil {
				defer os.RemoveAll(dir)
				dir, err = filepath.EvalSymlinks(dir)
			}
			if err != nil {
				t.Fatal(err)
			}
			data, state := filepath.Join(dir, "data"), filepath.Join(dir, "state")
			if err := errors.Join(os.Chmod(dir, 0o755), os.Mkdir(state, 0o755)); err != nil { // PostgreSQL's user needs access
				t.Fatal(err)
			}
			inst, err := instance.Open(instance.Config{
				Cluster: "x", Name: "a", Major: 15, DataDir: data, StateDir: state, Host: "127.0.0.1", Port: 5432,
				GuardCommand: []string{"true"}, Logger: zerolog.Nop(),
			})
			if err != nil {
				t.Fatal(err)
			}
			defer inst.Close()
			previous := adopt.Original{Adopted: true, ConfigFile: filepath.Join(data, c.configFile)}
			if err := inst.Data.State.Write(adopt.OriginalFile, previous); err != nil {
				t.Fatal(err)
			}
			files := []string{filepath.Join(data, "postgresql.conf"), filepath.Join(data, "custom.conf")}
			if c.kept != "" {
				files = append(files, filepath.Join(state, "before-ram", c.kept))
			}
			for _, path := range files {
				if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			r := State{Server: outside.Server{Args: []string{"postgres"}}}
			got, err := r.useOriginal(inst)
			if err != nil || (got != nil) != c.wantOriginal {
				t.Fatalf("original server: %+v, %v", got, err)
			}
			if restored := len(r.Files) == 1 && r.Files[0].Path == files[0]; restored != (c.kept != "") {
				t.Errorf("files: %+v", r.Files)
			}
			if named := slices.Contains(r.Server.Args, "config_file="+files[1]); named != (c.configFile == "custom.conf") {
				t.Errorf("command: %q", r.Server.Args)
			}
		})
	}
}

func TestOriginalConfigurationIsObsoleteAfterAnUpgradeOrAMove(t *testing.T) {
	const debian = "/etc/postgresql/15/main/postgresql.conf"
	dir, err := filepath.EvalSymlinks(t.TempDir())
	data, link := filepath.Join(dir, "data"), filepath.Join(dir, "link")
	if err := errors.Join(err, os.Mkdir(data, 0o700), os.Symlink(data, link)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, path, text string
		major            int
		want             bool
	}{
		{"an unchanged Debian cluster", debian, "data_directory = '" + data + "'\n", 15, false},
		{"a link to the data directory", debian, "data_directory = '" + link + "/'\n", 15, false},
		{"an upgraded Debian cluster", debian, "data_directory = '" + data + "'\n", 17, true},
		{"a moved data directory", debian, "data_directory = '" + dir + "/old'\n", 15, true},
		{"a file that names neither", data + "/postgresql.conf", "work_mem = '7MB'\n", 17, false},
	} {
		if got := isObsolete(c.path, c.text, c.major, data); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}

func TestOperatorCertificateSurvivesRepeatedReleases(t *testing.T) {
	dir := t.TempDir()
	own, to := filepath.Join(dir, "own.pem"), filepath.Join(dir, "server.pem")
	if err := os.WriteFile(to, []byte("the operator's"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"first", "first", "renewed"} {
		if err := errors.Join(os.WriteFile(own, []byte(text), 0o600), copyCertificate(sysuser.User{}, own, to)); err != nil {
			t.Fatal(err)
		}
		for path, want := range map[string]string{to: text, to + ".before-ram": "the operator's"} {
			if got, err := os.ReadFile(path); err != nil || string(got) != want {
				t.Errorf("%s is %q, want %q; %v", filepath.Base(path), got, want, err)
			}
		}
	}
	if err := errors.Join(os.WriteFile(to, []byte("the operator's next"), 0o600), copyCertificate(sysuser.User{}, own, to)); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(to + ".before-ram.3"); err != nil || string(got) != "the operator's next" {
		t.Errorf("the operator's newer certificate was saved as %q; %v", got, err)
	}
}
