package pgconf_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func driftLines(drift []state.Drift) (lines []string) {
	for _, d := range drift {
		lines = append(lines, fmt.Sprintf("%s (%s): %q -> %q", d.Name, d.Where, d.Want, d.Have))
	}
	return lines
}

func TestTheDriftPolicyKeepsChangesAcrossWrites(t *testing.T) {
	type lines = []string
	const added = "host app app 10.0.0.0/8 scram-sha-256"
	for rule, c := range map[string]struct {
		edit         func(*pg.ConfigFiles)
		revert, keep lines
	}{
		"ALTER SYSTEM, by parameter": {
			edit:   func(f *pg.ConfigFiles) { f.Auto += "work_mem = '9MB'\nfsync = 'off'\nmax_connections = '5'\n" },
			revert: lines{`fsync (ALTER SYSTEM): "" -> "off"`, `max_connections (ALTER SYSTEM): "100" -> "5"`},
			keep:   lines{`work_mem (ALTER SYSTEM): "4MB" -> "9MB"`},
		},
		"postgresql.conf, without include files and invalid values": {
			edit:   func(f *pg.ConfigFiles) { f.Main += "work_mem = 9MB # for now\ninclude_dir 'x'\njit = maybe\n" },
			revert: lines{`include_dir (postgresql.conf): "" -> "x"`, `jit (postgresql.conf): "" -> "maybe"`},
			keep:   lines{`work_mem (postgresql.conf): "4MB" -> "9MB"`},
		},
		"a value that the spec has accepted is removed": {
			edit:   func(f *pg.ConfigFiles) { f.Auto += "work_mem = '4096kB'\n" },
			revert: lines{`work_mem (ALTER SYSTEM): "4MB" -> "4096kB"`},
		},
		"a value that an accepted one overrides does not reappear": {
			edit:   func(f *pg.ConfigFiles) { f.Main += "work_mem = 9MB\n"; f.Auto += "work_mem = '4MB'\n" },
			revert: lines{`work_mem (ALTER SYSTEM): "4MB" -> "4MB"`, `work_mem (postgresql.conf): "4MB" -> "9MB"`},
		},
		"ram.conf is always replaced": {
			edit:   func(f *pg.ConfigFiles) { f.Managed += "work_mem = '9MB'\n" },
			revert: lines{`work_mem (ram.conf): "4MB" -> "9MB"`},
		},
		"valid lines at the end of pg_hba.conf": {
			edit:   func(f *pg.ConfigFiles) { f.HBA += added + "\nhost nonsense\n" },
			revert: lines{`line 5 (pg_hba.conf): "" -> "host nonsense"`},
			keep:   lines{`line 4 (pg_hba.conf): "" -> "` + added + `"`},
		},
		"a line before those of ramd is reverted": {
			edit:   func(f *pg.ConfigFiles) { f.HBA = strings.Replace(f.HBA, "scram-sha-256", "reject", 1) },
			revert: lines{`line 2 (pg_hba.conf): "" -> "local all all reject"`, `line 2 (pg_hba.conf): "local all all scram-sha-256" -> ""`},
		},
		"secrets are masked": {
			edit: func(f *pg.ConfigFiles) {
				f.Auto += "my.password = 'x'\n"
				f.HBA += "host all all all ldap ldapserver=l ldapbasedn=dc ldapbinddn=u ldapbindpasswd=x\n"
			},
			keep: lines{`my.password (ALTER SYSTEM): "" -> "(sensitive)"`, `line 4 (pg_hba.conf): "" -> "(sensitive)"`},
		},
	} {
		t.Run(rule, func(t *testing.T) {
			a := standbyAssignment()
			a.Server.Version, a.DriftPolicy = 17, &spec.Drift{Report: []string{"*"}}
			check := func(when string, files pg.ConfigFiles, wantRevert, wantKeep lines) {
				t.Helper()
				revert, keep := pgconf.FindDrift(a, pgconf.HostValues{}, files)
				if diff := cmp.Diff([]lines{wantRevert, wantKeep}, []lines{driftLines(revert), driftLines(keep)}); diff != "" {
					t.Errorf("%s: reverted and kept drift (-want +got):\n%s", when, diff)
				}
			}
			files := pgconf.FilesFor(a, pgconf.HostValues{})
			c.edit(&files)
			check("after the edit", files, c.revert, c.keep)
			a.Serial++
			files = pgconf.FilesFor(a, pgconf.HostValues{Found: files})
			check("after the next write", files, nil, c.keep)
			a.DriftPolicy = nil
			if got := pgconf.FilesFor(a, pgconf.HostValues{Found: files}); got != pgconf.FilesFor(a, pgconf.HostValues{}) {
				t.Errorf("without the policy, changes remain: %+v", got)
			}
		})
	}
}
