package outside

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/base/sysuser"
)

func TestMakeAbsolute(t *testing.T) {
	const program, data, etc = "/opt/pg/bin/postgres", "/srv/data", "/etc/pg/postgresql.conf"
	for _, c := range []struct {
		name, configFile string
		args, want       []string
	}{
		{"pg_ctl -D data", data + "/postgresql.conf", []string{"/usr/bin/postgres", "-D", "data", "-c", "port=1"}, []string{"/usr/bin/postgres", "-D", data, "-c", "port=1"}},
		{"postgres -Ddata", data + "/postgresql.conf", []string{"postgres", "-Ddata"}, []string{program, "-D" + data}},
		{"a directory with the configuration only", etc, []string{program, "-D", "pg"}, []string{program, "-D", "/etc/pg"}},
		{"a configuration file elsewhere", etc, []string{program, "-D", "data", "--config-file=" + etc}, []string{program, "-D", data, "--config-file=" + etc}},
		{"absolute paths", etc, []string{program, "-D", "/etc/pg", "-i"}, []string{program, "-D", "/etc/pg", "-i"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := Server{Args: c.args, Env: []string{"PGDATA=data", "LANG=C"}}
			s.makeAbsolute(program, data, c.configFile)
			if diff := cmp.Diff(c.want, s.Args); diff != "" || s.Env[0] == "PGDATA=data" {
				t.Errorf("(-want +got):\n%s%q", diff, s.Env)
			}
		})
	}
}

// PostgreSQL locks its data directory before it binds its port, which another process may have taken by then.
func TestServerThatExitsDuringStartupIsNotReady(t *testing.T) {
	for _, c := range []struct {
		name  string
		found []Server // the results of successive polls, 20 ms apart; after the last one the server has exited
		want  string
	}{
		{"the server starts", []Server{{PID: 7}, {PID: 7, Ready: true}}, ""},
		{"the port is in use", []Server{{PID: 7}, {PID: 7}}, "exited during startup"},
		{"recovery takes long", make([]Server, 1000), "is still starting"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, err := new(Server).AwaitReady(t.Context(), sysuser.User{}, t.TempDir(), func() (s Server, runs bool) {
					if len(c.found) == 0 {
						return s, false
					}
					s, c.found = c.found[0], c.found[1:]
					return s, true
				}, 10*time.Second)
				if c.want == "" && err != nil || !strings.Contains(errors.Join(err, errors.New("")).Error(), c.want) {
					t.Errorf("%v, want %q", err, c.want)
				}
			})
		})
	}
}
