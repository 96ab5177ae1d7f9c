package spec_test

import "testing"

func TestParametersThatRunCodeCauseAWarning(t *testing.T) {
	for _, tt := range []struct {
		name, value string
		warns       bool
	}{
		{"ssl_passphrase_command", "/tmp/x.sh", true},
		{"shared_preload_libraries", "pg_stat_statements", false},
		{"shared_preload_libraries", "pg_stat_statements, /tmp/x", true},
		{"Session_Preload_Libraries", "../x", true},
		{"jit_provider", "llvmjit", false},
		{"jit_provider", "/tmp/x", true},
		{"dynamic_library_path", "$libdir", false},
		{"dynamic_library_path", "/tmp:$libdir", true},
		{"log_directory", "log", false},
		{"log_directory", "/var/log/postgresql", false},
		{"log_directory", "/var/log/../../etc", true},
		{"work_mem", "64MB", false},
	} {
		c := build("a", "b", "c")
		c.Postgres.Parameters = map[string]string{tt.name: tt.value}
		if got := brief(c.Validate()); (len(got) == 1 && got[0] == "warning postgres.parameters."+tt.name) != tt.warns || !tt.warns && len(got) > 0 {
			t.Errorf("%s = %s: %s", tt.name, tt.value, got)
		}
	}
}
