package faults

import (
	"strings"
	"testing"
)

func TestCheckLists(t *testing.T) {
	appends := []Append{
		{Key: 0, Element: 1, Outcome: Acknowledged, Read: []int64{1}},
		{Key: 0, Element: 2, Outcome: Maybe},
		{Key: 0, Element: 3, Outcome: Acknowledged, Read: []int64{1, 2, 3}},
		{Key: 0, Element: 4, Outcome: Rejected},
		{Key: 0, Element: 5, Outcome: Maybe},
		{Key: 1, Element: 6, Outcome: Maybe},
	}
	read := func(list ...int64) []Append { return []Append{{Element: 7, Outcome: Acknowledged, Read: list}} }
	for _, c := range []struct {
		rule  string
		more  []Append
		final []int64
		want  string // empty for no error
	}{
		{"an append without a response may be missing", nil, []int64{1, 2, 3}, ""},
		{"an append without a response may be present", nil, []int64{1, 2, 3, 5}, ""},
		{"an acknowledged element is never lost", nil, []int64{1, 2}, "element 3 is lost"},
		{"an element that a commit has read is never lost", nil, []int64{1, 3}, "element 2 is lost"},
		{"a list is never lost", nil, nil, "element 1 is lost"},
		{"an element appears once", nil, []int64{1, 2, 3, 5, 5}, "element 5 is duplicated"},
		{"the order of a read is final", nil, []int64{2, 1, 3}, "reordered"},
		{"no element appears before one that was read", nil, []int64{1, 2, 5, 3}, "reordered"},
		{"an aborted element does not remain", nil, []int64{1, 2, 3, 4}, "element 4 is visible, but was aborted"},
		{"an aborted element is never read", read(1, 2, 3, 4, 7), []int64{1, 2, 3, 7}, "element 4 is visible, but was aborted"},
		{"a read has all earlier elements", read(1, 2, 7), []int64{1, 2, 3, 7}, "reordered"},
		{"a read has its own element", read(1, 2, 3), []int64{1, 2, 3, 7}, "reordered"},
		{"an element stays in its list", nil, []int64{1, 2, 3, 6}, "element 6 was never appended"},
		{"no element is invented", nil, []int64{1, 2, 3, 9}, "element 9 was never appended"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			err := CheckLists(append(c.more, appends...), map[int64][]int64{0: c.final})
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got the error %v, want %q", err, c.want)
			}
		})
	}
}
