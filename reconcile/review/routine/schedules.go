package routine

import (
	"time"

	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/spec"
)

const day = 24 * time.Hour

func (r *review) backup(was *spec.Backup, is spec.Backup) {
	if was.Name == "" && impact.WritesTo(r.before, is.Repository) {
		*was = spec.Backup{Name: is.Name, Repository: is.Repository, Schedule: is.Schedule, From: is.From, MaxRate: is.MaxRate}
	}
	// keep.last counts backups, so more frequent ones reach less far back, unless keep.days retains them.
	reach := func(b spec.Backup) float64 {
		return max(float64(b.Keep.Last)*longestPause(b.Schedule).Hours(), float64(b.Keep.Days)*day.Hours())
	}
	if is.Schedule != was.Schedule && reach(is) < reach(*was) {
		r.except("shortens the period that backup %s covers, because keep.last counts the more frequent backups", is.Name)
	}
	if runsOftenEnough(was.Schedule, is.Schedule, day) {
		was.Schedule = is.Schedule
	}
	was.Timezone = is.Timezone
	next := is.Keep.Attributes()
	for i, kept := range was.Keep.Attributes() {
		*kept.Value = max(*kept.Value, *next[i].Value)
	}
	if was.Verify == nil && is.Verify != nil {
		was.Verify = &spec.Verify{Schedule: is.Verify.Schedule}
	}
	was.Verify = keptBlock(was.Verify, is.Verify, func(was *spec.Verify, is spec.Verify) {
		if runsOftenEnough(was.Schedule, is.Schedule, 7*day) {
			was.Schedule = is.Schedule
		}
	})
}

// window accepts a maintenance window unless it is open most of the time, which would amount to having none.
func window(was *spec.MaintenanceWindow, is spec.MaintenanceWindow) {
	if is.Duration.Std() <= longestPause(is.Schedule)/2 {
		was.Name = is.Name
		was.Schedule = is.Schedule
		was.Duration = is.Duration
		was.Timezone = is.Timezone
	}
}

// runsOftenEnough reports whether a schedule runs as often as before, or at least once in each period.
func runsOftenEnough(was, is string, period time.Duration) bool {
	return longestPause(is) <= max(longestPause(was), period)
}

// longestPause returns the longest time between two runs of a valid schedule, in UTC.
func longestPause(line string) (longest time.Duration) {
	schedule, err := spec.ParseSchedule(line, nil)
	if err != nil {
		return 0
	}
	// The limit covers two weeks of a schedule that runs every minute. Any fixed year serves as the sample.
	const maxRuns = 20_000
	start := time.Date(2001, time.January, 1, 0, 0, 0, 0, time.UTC)
	end := start.AddDate(1, 0, 0)
	run := schedule.Next(start)
	for range maxRuns {
		next := schedule.Next(run)
		longest = max(longest, next.Sub(run))
		if next.After(end) {
			break
		}
		run = next
	}
	return longest
}
