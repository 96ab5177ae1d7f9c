package planner

import (
	"fmt"
	"slices"
	"strings"
)

// listElement is a value in a list such as hba. A change of its mark is a change of the element.
type listElement struct {
	value  string
	marked bool
}

// listOf returns the name of the list of which an attribute such as "hba[2]" is an element, or an empty string.
func listOf(attribute string) string {
	bracket := strings.LastIndexByte(attribute, '[')
	if bracket < 0 || !strings.HasSuffix(attribute, "]") {
		return ""
	}
	return attribute[:bracket]
}

func elementName(list string, index int) string { return fmt.Sprintf("%s[%d]", list, index) }

// elements returns the elements of a list, in order.
func (a attributes) elements(list string, marked marks) (elements []listElement) {
	for {
		name := elementName(list, len(elements))
		value, exists := a[name]
		if !exists {
			return elements
		}
		elements = append(elements, listElement{value, marked.has(name)})
	}
}

// listChanges compares two lists by content, so an element that only gets another index is not a change. A removed
// element is named by its old index, and an added one by its new index.
func listChanges(list string, before, after []listElement) (changes []Attribute) {
	var from position // the first elements that have not been compared
	for _, kept := range append(commonElements(before, after), position{len(before), len(after)}) {
		removed := before[from.before:kept.before]
		added := after[from.after:kept.after]
		// An update has one name, by which the marks of both values are found.
		replacesInPlace := from.before == from.after && len(removed) == len(added)
		for i, old := range removed {
			change := Attribute{Action: ActionDestroy, Name: elementName(list, from.before+i), Old: old.value}
			if replacesInPlace {
				change.Action = ActionUpdate
				change.New = added[i].value
			}
			changes = append(changes, change)
		}
		if !replacesInPlace {
			for i, next := range added {
				changes = append(changes, Attribute{Action: ActionCreate, Name: elementName(list, from.after+i), New: next.value})
			}
		}
		from = position{kept.before + 1, kept.after + 1}
	}
	return changes
}

// position has an index in each of two lists.
type position struct{ before, after int }

// commonElements returns a longest common subsequence of two lists. Its cost depends on the number of equal pairs.
//
// See Hunt and Szymanski, "A fast algorithm for computing longest common subsequences", CACM 20(5), 1977.
func commonElements(before, after []listElement) (common []position) {
	type match struct {
		position
		previous *match
	}
	occurrences := map[listElement][]int{}
	for i, element := range before {
		occurrences[element] = append(occurrences[element], i)
	}
	// ends[n] is the last match of the subsequence of length n+1 that ends earliest in before.
	var ends []*match
	for j, element := range after {
		// The descending order keeps one element of after from being matched twice.
		for _, i := range slices.Backward(occurrences[element]) {
			n, exists := slices.BinarySearchFunc(ends, i, func(m *match, i int) int { return m.before - i })
			if exists {
				continue
			}
			next := &match{position: position{i, j}}
			if n > 0 {
				next.previous = ends[n-1]
			}
			if n == len(ends) {
				ends = append(ends, nil)
			}
			ends[n] = next
		}
	}
	if len(ends) == 0 {
		return nil
	}
	for m := ends[len(ends)-1]; m != nil; m = m.previous {
		common = append(common, m.position)
	}
	slices.Reverse(common)
	return common
}
