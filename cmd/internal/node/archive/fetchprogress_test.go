package archive

import (
	"testing"
	"time"
)

func TestFetchingTheSameSegmentsAgainIsNoProgress(t *testing.T) {
	var p fetchProgress
	now := time.Now()
	p.observe(100)
	for range 180 {
		p.record("000000060000000000000057", now)
		p.record("000000060000000000000058", now)
		now = now.Add(time.Second)
	}
	if got := p.since(now); got != 3*time.Minute {
		t.Errorf("the last progress was %s ago, want 3m", got)
	}
	p.observe(200)
	p.record("000000060000000000000057", now)
	if got := p.since(now.Add(time.Second)); got != time.Second {
		t.Errorf("after a restart, the last progress was %s ago, want 1s", got)
	}
}
