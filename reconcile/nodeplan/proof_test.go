package nodeplan

import (
	"testing"
	"time"
)

func TestMayBeAnnouncedStart(t *testing.T) {
	announced := time.Date(2027, 1, 10, 12, 0, 0, 0, time.UTC)
	for _, test := range []struct {
		name  string
		delay time.Duration
		want  bool
	}{
		{"a postmaster of the same second", time.Second / 2, true},
		{"a slow start", 30 * time.Second, true},
		{"a later start", 31 * time.Second, false},
		{"a file system with a coarse clock", -time.Second, true},
	} {
		if got := MayBeAnnouncedStart(announced.Add(test.delay).UnixNano(), announced.UnixNano()); got != test.want {
			t.Errorf("%s: MayBeAnnouncedStart = %t, want %t", test.name, got, test.want)
		}
	}
}
