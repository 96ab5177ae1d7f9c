package backupcmd

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
)

func TestRenameHintIsOnlyForACopyOfADatabase(t *testing.T) {
	store := pg.ObjectName{Database: "store"}
	hint := renameHint(store, pg.ObjectName{Database: "store_restored"})
	if !strings.Contains(hint, `database "store" with renamed_from = "store_restored"`) {
		t.Errorf("got %q", hint)
	}
	for _, c := range [][2]pg.ObjectName{
		{store, store},
		{store, {}},
		{{Database: "store", Schema: "sales"}, {Database: "store", Schema: "sales_restored"}},
	} {
		if hint := renameHint(c[0], c[1]); hint != "" {
			t.Errorf("%v: got %q", c, hint)
		}
	}
}
