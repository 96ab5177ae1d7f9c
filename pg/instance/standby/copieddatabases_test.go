package standby_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/instance/standby"
)

func TestWhichCopiedDatabasesABaseBackupMayLack(t *testing.T) {
	for _, c := range []struct{ rule, records, want string }{
		{"the template remains", "copy dir 1/1 to 1/2; DROP dir 1/3", ""},
		{"the template is dropped", "copy dir 1/1 to 1/2; DROP dir 1/1", "2"},
		{"the copy is dropped too", "copy dir 1/1 to 1/2; DROP dir 1/1; DROP dir 1/2", ""},
		{"two tablespaces", "copy dir 1/1 to 1/2; copy dir 9/1 to 9/2; DROP dir 9/1 1/1", "2"},
		{"a copy of a lost copy", "copy dir 1/1 to 1/2; DROP dir 1/1; copy dir 1/2 to 1/3; DROP dir 1/2", "3"},
		{"the template is a copy itself", "copy dir 1/1 to 1/2; copy dir 1/2 to 1/3; DROP dir 1/2", ""},
		{"the WAL has the template", "create dir 1/2; copy dir 1/2 to 1/3; DROP dir 1/2", ""},
		{"a move without its last record", "copy dir 1/2 to 9/2", "2"},
		{"a move and back", "copy dir 1/2 to 9/2; DROP dir 1/2; copy dir 9/2 to 1/2; DROP dir 9/2", "2"},
		{"the WAL has the moved database", "create dir 1/2; copy dir 1/2 to 9/2; DROP dir 1/2", ""},
	} {
		if got := strings.Join(standby.LostDatabases(strings.ReplaceAll(c.records, "; ", "\n")), " "); got != c.want {
			t.Errorf("%s: lost %q, want %q", c.rule, got, c.want)
		}
	}
}
