package logical

import (
	"slices"
	"testing"
)

func TestMissingPartsCoverEveryOtherBlockOnce(t *testing.T) {
	const end = endOfTable
	for name, c := range map[string]struct {
		done   []blockRange
		blocks int64
		want   []blockRange
	}{
		"an empty table":           {nil, 0, []blockRange{allBlocks}},
		"a table of one part":      {nil, 10, []blockRange{allBlocks}},
		"the last part is open":    {nil, 25, []blockRange{{0, 10}, {10, 20}, {20, end}}},
		"gaps of an earlier pass":  {[]blockRange{{0, 7}, {21, 28}}, 35, []blockRange{{7, 17}, {17, 21}, {28, end}}},
		"a table that has shrunk":  {[]blockRange{{0, 7}, {40, 47}}, 9, []blockRange{{7, 40}, {47, end}}},
		"a complete table growing": {[]blockRange{{0, 7}, {7, end}}, 99, nil},
	} {
		if got := missingParts(c.done, c.blocks, 10); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestOnlyPortableTypesAreTransferredInBinary(t *testing.T) {
	for name, want := range map[string]bool{
		"bigint": true, "character varying(20)[]": true, "numeric(5,-2)": true, "timestamp(3) with time zone": true,
		"interval": false, "regclass": false, "money": false, "public.text": false, "public.mood[]": false, "jsonpath": false,
	} {
		if got := (relation{Types: []string{"integer", name}}).hasPortableTypes(); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
	}
	if (relation{Extension: "pgmq", Types: []string{"integer"}}).hasPortableTypes() {
		t.Error("the table of an extension is portable")
	}
}
