package archive

import "testing"

func TestPlaceholdersAreThoseOfPostgreSQL(t *testing.T) {
	got := expandCommand("cp %p /wal/%f && date +%%p %x", "/spool/100%f/00000002.history")
	if want := "cp /spool/100%f/00000002.history /wal/00000002.history && date +%p %x"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
