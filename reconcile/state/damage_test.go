package state

import (
	"testing"
	"time"
)

func TestDamageHasAKindOnlyInFormatsThatKnowIt(t *testing.T) {
	for format, want := range map[int]DamageKind{SurveyFormat: "", RecordFormat: MissingWAL} {
		r := Record{Format: format}
		r.setSurvey(time.Time{}, "main", Survey{Damage: []Damage{{Kind: MissingWAL, Object: "00000002.history"}}})
		stored := r.Surveys["main"].Damage[0]
		if stored.Kind != want || !stored.MayBe(MissingWAL) || stored.MayBe(MissingBackup) {
			t.Errorf("format %d: stored %+v, want missing WAL with the kind %q", format, stored, want)
		}
	}
}
