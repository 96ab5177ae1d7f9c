package api

import (
	"net/url"
	"testing"
)

func TestEventRangeAcceptsEveryEventNumber(t *testing.T) {
	after, limit, err := EventRange(url.Values{"after": {"4294967296"}, "limit": {"5"}})
	if after != 1<<32 || limit != 5 || err != nil {
		t.Errorf("EventRange = %d, %d, %v; want 4294967296, 5, nil", after, limit, err)
	}
}
