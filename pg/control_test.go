package pg

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/scratch"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// checkControlData compares ParseControlData with the server's own functions.
func (s *testServer) checkControlData(t *testing.T) {
	if _, err := s.Conn.Exec(t.Context(), "CHECKPOINT"); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(s.Data(), "global", "pg_control"))
	if os.IsPermission(err) {
		scratch.Skip(t, "pg_control can be read by its owner only")
	}
	if err != nil {
		t.Fatal(err)
	}
	got, err := ParseControlData(content)
	if err != nil {
		t.Fatal(err)
	}
	want := ControlData{State: "in production", Settings: map[string]string{}}
	var system int64
	var timeline, previous, recovering int32
	var checkpoint, redo, recovery, backup string
	err = s.Conn.QueryRow(t.Context(), `
		SELECT pg_control_version, catalog_version_no, system_identifier, checkpoint_lsn::text, redo_lsn::text, timeline_id, prev_timeline_id,
			min_recovery_end_lsn::text, min_recovery_end_timeline, backup_start_lsn::text, data_page_checksum_version, bytes_per_wal_segment,
			extract(epoch FROM checkpoint_time)::bigint
		FROM pg_control_system(), pg_control_checkpoint(), pg_control_recovery(), pg_control_init()`).
		Scan(&want.ControlVersion, &want.CatalogVersion, &system, &checkpoint, &redo, &timeline, &previous,
			&recovery, &recovering, &backup, &want.ChecksumVersion, &want.SegmentSize, &want.CheckpointTime)
	if err != nil {
		t.Fatal(err)
	}
	want.SystemID, want.Timeline, want.PrevTimeline, want.MinRecoveryEndTimeline = SystemID(system), Timeline(timeline), Timeline(previous), Timeline(recovering)
	for lsn, text := range map[*LSN]string{&want.Checkpoint: checkpoint, &want.CheckpointRedo: redo, &want.MinRecoveryEnd: recovery, &want.BackupStart: backup} {
		if *lsn, err = ParseLSN(text); err != nil {
			t.Fatal(err)
		}
	}
	for name := range got.Settings {
		want.Settings[name] = s.Show(t, name)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	s.checkDamage(t, content)
	got.CheckpointTime = 0
	s.checkControlDump(t, got)
}

// checkControlDump checks that the output of pg_controldata parses to want, which was read from the same control file.
func (s *testServer) checkControlDump(t *testing.T, want ControlData) {
	program := filepath.Join(testenv.BinDir(t), "pg_controldata")
	if _, err := os.Stat(program); err != nil {
		scratch.Skip(t, "this installation of PostgreSQL has no pg_controldata")
	}
	dump := exec.Command(program, "-D", s.Data())
	dump.Env = []string{"LC_ALL=C"}
	text, err := dump.Output()
	if err != nil {
		t.Fatal(err)
	}
	got, err := ParseControlDump(string(text))
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("pg_controldata (-file +program):\n%s", diff)
	}
}

func TestControlDumpMustBeComplete(t *testing.T) {
	for text, want := range map[string]string{
		"":                                 `pg_controldata did not print "pg_control version number"`,
		"pg_control version number: new\n": `pg_controldata: pg_control version number "new" is not a number`,
		"WARNING: Calculated CRC checksum does not match value stored in file.\npg_control version number: 2000\n":                        "its checksum does not match",
		"pg_controldata: warning: calculated CRC checksum does not match value stored in control file\npg_control version number: 2000\n": "its checksum does not match",
	} {
		if _, err := ParseControlDump(text); err == nil || err.Error() != want {
			t.Errorf("ParseControlDump(%q) returned error %v, want the one in the table", text, err)
		}
	}
}

// checkDamage checks that modified and truncated control files are rejected.
func (s *testServer) checkDamage(t *testing.T, content []byte) {
	for name, test := range map[string]struct {
		damage func(f []byte) []byte
		want   string
	}{
		"a flipped bit in the state":                 {func(f []byte) []byte { f[16] ^= 1; return f }, "checksum"},
		"a flipped bit in the data checksum version": {func(f []byte) []byte { f[252] ^= 1; return f }, "checksum"},
		"another format":                             {func(f []byte) []byte { f[8]++; return f }, "its format"},
		"truncated":                                  {func(f []byte) []byte { return f[:100] }, "only 100 bytes"},
		"truncated within the checksum":              {func(f []byte) []byte { return f[:290] }, "checksum"},
		"empty":                                      {func([]byte) []byte { return nil }, "only 0 bytes"},
	} {
		if c, err := ParseControlData(test.damage(slices.Clone(content))); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got error %v and %+v, want an error that names the damage", name, err, c)
		}
	}
}

func TestParsePostmasterPIDAcceptsPartialFiles(t *testing.T) {
	whole := "4711\n/srv/pg\n1795308569\n5432\n/run/postgresql\n127.0.0.1\n  5432001         4\nready   \n"
	for _, c := range []struct{ rule, text, want string }{
		{"a running server", whole, "4711 false /srv/pg 1795308569 5432 /run/postgresql 127.0.0.1 [5432001 4] ready"},
		{"no socket and no address", "4711\n/srv/pg\n1795308569\n5432\n\n\n  1 2\nstandby \n", "4711 false /srv/pg 1795308569 5432   [1 2] standby"},
		{"the first lines only", "4711\n/srv/pg\n1795308569\n5432\n/run/postgresql\n", "4711 false /srv/pg 1795308569 5432 /run/postgresql  [] "},
		{"the process ID only", "4711", "4711 false  none 0   [] "},
		{"a single-user server", "-4711\n/srv/pg\n", "4711 true /srv/pg none 0   [] "},
		{"an empty file", "", `postmaster.pid begins with "", which is not a process ID`},
		{"an invalid process ID", "x\n", `postmaster.pid begins with "x", which is not a process ID`},
		{"process ID zero", "0\n", `postmaster.pid begins with "0", which is not a process ID`},
		{"an invalid start time", "1\n/d\nsoon\n", `postmaster.pid: start time "soon" is not a number`},
		{"an invalid port", "1\n/d\n1\n99999\n", `postmaster.pid: port "99999" is not a port`},
	} {
		t.Run(c.rule, func(t *testing.T) {
			if got := pidNotation(ParsePostmasterPID(c.text)); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func pidNotation(p PostmasterPID, err error) string {
	if err != nil {
		return err.Error()
	}
	started := "none"
	if !p.StartedAt.IsZero() {
		started = strconv.FormatInt(p.StartedAt.Unix(), 10)
	}
	return strings.Join([]string{
		strconv.Itoa(p.PID), strconv.FormatBool(p.Standalone), p.DataDir, started, strconv.Itoa(p.Port),
		p.SocketDir, p.ListenAddr, "[" + p.SharedMemoryKey + "]", p.Status,
	}, " ")
}

// checkPostmasterPID reads the file of the running server.
func (s *testServer) checkPostmasterPID(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(s.Data(), "postmaster.pid"))
	if os.IsPermission(err) {
		scratch.Skip(t, "postmaster.pid can be read by its owner only")
	}
	if err != nil {
		t.Fatal(err)
	}
	got, err := ParsePostmasterPID(string(text))
	if err != nil {
		t.Fatal(err)
	}
	want := PostmasterPID{
		PID: s.PID, DataDir: s.Data(), Port: 5432, SocketDir: s.Dir, Status: "ready",
		SharedMemoryKey: got.SharedMemoryKey,
	}
	if err := s.Conn.QueryRow(t.Context(), "SELECT date_trunc('second', pg_postmaster_start_time())").Scan(&want.StartedAt); err != nil {
		t.Fatal(err)
	}
	// The postmaster writes the file shortly before it records pg_postmaster_start_time.
	if early := want.StartedAt.Sub(got.StartedAt); early < 0 || early.Minutes() > 2 {
		t.Errorf("started at %s, the file has %s", want.StartedAt, got.StartedAt)
	}
	want.StartedAt = got.StartedAt
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if len(strings.Fields(got.SharedMemoryKey)) != 2 {
		t.Errorf("shared memory key is %q, want two fields", got.SharedMemoryKey)
	}
}

func FuzzParsePostmasterPIDNeverPanics(f *testing.F) {
	f.Add("4711\n/srv/pg\n1795308569\n5432\n/run/postgresql\n127.0.0.1\n  5432001         4\nready   \n")
	f.Add("-1\n")
	f.Fuzz(func(t *testing.T, text string) {
		if p, err := ParsePostmasterPID(text); err == nil && p.PID <= 0 {
			t.Fatalf("got %+v, want a positive PID", p)
		}
	})
}
