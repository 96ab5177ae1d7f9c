package upgrade

import (
	"strings"
	"testing"
)

func TestExplicitValuesThatPermitLessAreReported(t *testing.T) {
	type settings = map[string]string
	locks := func(value string) settings { return settings{"max_locks_per_transaction": value} }
	for name, c := range map[string]struct {
		from, to      int
		before, after settings
		want          string
	}{
		"locks":                {18, 19, locks("64"), locks("64"), "set max_locks_per_transaction = 128"},
		"over two versions":    {17, 19, locks("500"), locks("600"), "set max_locks_per_transaction = 1000"},
		"newly explicit locks": {18, 19, nil, locks("64"), "set max_locks_per_transaction = 128"},
		"doubled locks":        {18, 19, locks("64"), locks("128"), ""},
		"default locks":        {18, 19, nil, nil, ""},
		"before the change":    {17, 18, locks("64"), locks("64"), ""},
		"workers":              {17, 18, nil, settings{"autovacuum_max_workers": "20"}, "set autovacuum_worker_slots = 20"},
		"enough slots":         {17, 18, nil, settings{"autovacuum_max_workers": "20", "autovacuum_worker_slots": "20"}, ""},
		"few workers":          {17, 18, nil, settings{"autovacuum_max_workers": "16"}, ""},
		"after the change":     {18, 19, nil, settings{"autovacuum_max_workers": "20"}, ""},
		"a value with a unit":  {17, 18, nil, settings{"io_combine_limit": "256kB"}, "set io_max_combine_limit = 32"},
	} {
		got := strings.Join(weakenedSettings(c.from, c.to, c.before, c.after), "\n")
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
