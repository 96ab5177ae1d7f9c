package spec

import "time"

// MaintenanceWindow is a recurring period in which changes of the spec may restart servers. The label is its name.
// Without such a block, restarts begin immediately. Reloads, failovers and repairs never wait for a window.
type MaintenanceWindow struct {
	Name string `json:"name"`
	// Schedule is the cron expression for the start of the window: minute, hour, day of month, month, day of week.
	Schedule string `json:"schedule"`
	// Duration is how long the window stays open, in elapsed time: a daylight saving transition does not change it.
	//
	// Allowed: "5m" or more
	Duration Duration `json:"duration"`
	// Timezone is the time zone of the schedule.
	//
	// Allowed: an IANA time zone name, such as "Europe/Stockholm"
	Timezone string `json:"timezone"`
}

// NewMaintenanceWindow returns a maintenance window with all defaults.
func NewMaintenanceWindow(name string) MaintenanceWindow {
	return MaintenanceWindow{Name: name, Timezone: "UTC"}
}

// minWindow leaves time for at least one restart.
const minWindow = 5 * time.Minute

func (c *Cluster) validateWindows(p *problems) {
	paths := blockPaths("maintenance_window", c.MaintenanceWindows, func(w MaintenanceWindow) string { return w.Name })
	names := usedNames{}
	for i, w := range c.MaintenanceWindows {
		at := paths[i]
		validateName(p, at, "maintenance window", w.Name)
		names.claim(p, at, "window", "maintenance windows", w.Name)
		validateSchedule(p, at+".schedule", w.Schedule, validateTimezone(p, at+".timezone", w.Timezone))
		if w.Duration.Std() < minWindow {
			p.errorf(at+".duration", `write "5m" or more, such as "2h"`, "a window of %s is too short for a restart", w.Duration)
		}
	}
}

// NextWindow returns the earliest time, not before now, at which work of the given length can begin and end within the
// windows, and the name of the window that is open then. A time after now is returned in that window's time zone. Work
// that begins now may extend into overlapping and adjacent windows. The time is zero if the work cannot begin now and
// no window is longer than the work. Invalid windows are ignored.
func NextWindow(windows []MaintenanceWindow, now time.Time, length time.Duration) (name string, begin time.Time) {
	var valid []scheduledWindow
	for _, w := range windows {
		location, err := LoadTimezone(w.Timezone)
		if err != nil {
			continue
		}
		if schedule, err := ParseSchedule(w.Schedule, location); err == nil {
			valid = append(valid, scheduledWindow{w.Name, schedule, w.Duration.Std()})
		}
	}
	// Follow the windows that are open without a gap from now on, until they cover the work.
	name, closes := openWindow(valid, now)
	for !closes.IsZero() {
		if closes.Sub(now) >= length {
			return name, now
		}
		_, closes = openWindow(valid, closes)
	}
	name = ""
	for _, w := range valid {
		if opens := w.schedule.Next(now); w.duration > length && (begin.IsZero() || opens.Before(begin)) {
			name, begin = w.name, opens
		}
	}
	return name, begin
}

type scheduledWindow struct {
	name     string
	schedule *Schedule
	duration time.Duration
}

// openWindow returns a window that is open at t, and when that occurrence closes, which is after t. Both are zero if
// no window is open.
func openWindow(windows []scheduledWindow, t time.Time) (name string, closes time.Time) {
	for _, w := range windows {
		if opened := w.schedule.Next(t.Add(-w.duration)); !opened.After(t) {
			return w.name, opened.Add(w.duration)
		}
	}
	return "", time.Time{}
}
