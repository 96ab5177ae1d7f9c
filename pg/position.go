package pg

import (
	"cmp"
	"fmt"
)

// Position is a position in the WAL of one system. The zero Position precedes all others.
type Position struct {
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

// After reports whether p has a higher timeline than other or, on the same one, a higher LSN.
func (p Position) After(other Position) bool {
	return cmp.Or(cmp.Compare(p.Timeline, other.Timeline), cmp.Compare(p.LSN, other.LSN)) > 0
}

// String returns text such as "0/3000060 on timeline 2".
func (p Position) String() string { return fmt.Sprintf("%s on timeline %d", p.LSN, p.Timeline) }
