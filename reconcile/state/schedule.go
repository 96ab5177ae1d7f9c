package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/spec"
)

// ScheduleNames returns the keys in Record.LastScheduled for the schedules of a backup block. A
// schedule that is changed gets a new key.
func ScheduleNames(b spec.Backup) (backup, verify string) {
	backup = fmt.Sprintf("backup/%s/%s/%s", b.Name, b.Timezone, b.Schedule)
	if b.Verify != nil {
		verify = fmt.Sprintf("verify/%s/%s/%s", b.Name, b.Timezone, b.Verify.Schedule)
	}
	return backup, verify
}

// updateSchedules starts new schedules at the given time, and drops those that are no longer in the spec.
func (r *Record) updateSchedules(at time.Time) {
	times := map[string]time.Time{}
	for _, b := range r.Spec.Backups {
		backup, verify := ScheduleNames(b)
		for _, key := range []string{backup, verify} {
			if key == "" {
				continue
			}
			times[key] = at
			if known, ok := r.LastScheduled[key]; ok {
				times[key] = known
			}
		}
	}
	r.LastScheduled = times
}
