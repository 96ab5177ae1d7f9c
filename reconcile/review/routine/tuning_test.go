package routine

import (
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestPostgreSQLAcceptsTheBounds(t *testing.T) {
	for name, b := range tuning {
		setting, isKnown := pg.LookupSetting(name, pg.NewestKnownMajor)
		if !isKnown {
			t.Errorf("%s is not a parameter", name)
		}
		for _, value := range []string{b.min, b.max, b.special} {
			if value == "" {
				continue
			}
			if err := setting.Check(value); err != nil || !b.contain(setting, value) {
				t.Errorf("%s = %s is invalid or not routine: %v", name, value, err)
			}
		}
	}
}
