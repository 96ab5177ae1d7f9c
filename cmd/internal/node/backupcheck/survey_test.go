package backupcheck

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/reconcile/state"
)

func TestASurveyThatHangsHasNotPassed(t *testing.T) {
	for _, c := range []struct {
		rule                    string
		err                     error
		isArchive               bool
		wantSurvey, wantProblem bool
	}{
		{"a survey has succeeded", nil, true, true, false},
		{"an inconclusive survey keeps the previous one", errors.New("a job has ended"), true, true, false},
		{"the archive hangs", local.ErrHang, true, false, true},
		{"a destination hangs", local.ErrHang, false, false, false},
	} {
		var r state.Report
		currentSurvey(surveyResult{Value: surveyed{survey: &state.Survey{}}, Err: c.err}, c.isArchive).addTo(&r, "main")
		if hasSurvey, hasProblem := len(r.Surveys) > 0, r.Rebuild != nil; hasSurvey != c.wantSurvey || hasProblem != c.wantProblem {
			t.Errorf("%s: survey %t and problem %t, want %t and %t", c.rule, hasSurvey, hasProblem, c.wantSurvey, c.wantProblem)
		}
	}
}
