package routine

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/spec"
)

const (
	day = 24 * time.Hour
	// month is the longest routine pause of a new schedule. A rarer backup retains years of WAL, and a rarer window
	// postpones restarts indefinitely.
	month = 31 * day
	// minBackupRate is the lowest routine max_rate. A running backup delays the others in its repository.
	minBackupRate = 10 * pg.MB
)

func (r *review) backup(was *spec.Backup, is spec.Backup) {
	if was.Name == "" && impact.WritesTo(r.before, is.Repository) {
		*was = spec.Backup{Name: is.Name, Repository: is.Repository, From: is.From}
		if longestPause(is.Schedule) <= month {
			was.Schedule = is.Schedule
		}
		if is.MaxRate >= minBackupRate {
			was.MaxRate = is.MaxRate
		}
	}
	// keep.last counts backups, so more frequent ones reach less far back, unless keep.days retains them.
	reach := func(b spec.Backup) float64 {
		return max(shortestSpan(b.Schedule, b.Keep.Last), float64(b.Keep.Days)*day.Minutes())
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

// window accepts a maintenance window unless it is rare, or open most of the time, which would amount to having none.
func window(was *spec.MaintenanceWindow, is spec.MaintenanceWindow) {
	var open, total time.Duration
	for _, pause := range pausesOf(is.Schedule) {
		open += min(is.Duration.Std(), pause)
		total += pause
	}
	if open <= total/2 && runsOftenEnough(was.Schedule, is.Schedule, month) {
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

func longestPause(line string) time.Duration { return slices.Max(pausesOf(line)) }

// shortestSpan returns the minutes that n consecutive pauses of a schedule take at least.
func shortestSpan(line string, n int) float64 {
	pauses := pausesOf(line)
	// The sample repeats as often as necessary. elapsed has the times of the runs in two repetitions.
	elapsed := []float64{0}
	for i, pause := range slices.Repeat(pauses, 2) {
		elapsed = append(elapsed, elapsed[i]+pause.Minutes())
	}
	sample := elapsed[len(pauses)]
	rest := sample
	for i := range pauses {
		rest = min(rest, elapsed[i+n%len(pauses)]-elapsed[i])
	}
	return float64(n/len(pauses))*sample + rest
}

// pausesOf returns a sample of the times between the runs of a schedule, in UTC. An empty schedule has one pause of zero.
func pausesOf(line string) (pauses []time.Duration) {
	schedule, err := spec.ParseSchedule(line, nil)
	if err != nil {
		return []time.Duration{0}
	}
	// The limit covers two weeks of a schedule that runs every minute. Any fixed year serves as the sample.
	const maxRuns = 20_000
	start := time.Date(2001, time.January, 1, 0, 0, 0, 0, time.UTC)
	end := start.AddDate(1, 0, 0)
	run := schedule.Next(start)
	for range maxRuns {
		next := schedule.Next(run)
		pauses = append(pauses, next.Sub(run))
		if next.After(end) {
			break
		}
		run = next
	}
	return pauses
}
