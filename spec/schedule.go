package spec

import (
	"errors"
	"fmt"
	"math/bits"
	"strconv"
	"strings"
	"time"
)

// Schedule is a cron expression of five fields (minute, hour, day of month, month, day of week) in a time zone. It is
// immutable and safe for concurrent use.
//
// A field is `*`, a number, the name of a month or weekday, a range, a step, or a list of these. Sunday is 0 and 7. If
// both day of month and day of week are restricted, a day needs to match only one of them, as in Vixie cron.
//
// Daylight saving transitions follow Debian's cron(8). A skipped time fires at the transition, and a repeated time
// fires only at its first occurrence. An hourly schedule fires every 60 minutes.
//
// See https://man7.org/linux/man-pages/man5/crontab.5.html.
type Schedule struct {
	minutes, hours, days, months, weekdays uint64
	// eitherDay is set if day of month and day of week are both restricted, in which case a day needs to match only one
	// of them.
	eitherDay bool
	location  *time.Location
}

type cronField struct {
	name     string
	min, max int
	names    []string // the names of min, min+1 and so on
}

func cronFields() [5]cronField {
	return [5]cronField{
		{name: "minute", min: 0, max: 59},
		{name: "hour", min: 0, max: 23},
		{name: "day of month", min: 1, max: 31},
		{name: "month", min: 1, max: 12, names: strings.Fields("jan feb mar apr may jun jul aug sep oct nov dec")},
		{name: "day of week", min: 0, max: 7, names: strings.Fields("sun mon tue wed thu fri sat")},
	}
}

const everyHour = 1<<24 - 1

// ParseSchedule parses a cron expression. It returns an error if the expression is malformed or never fires, such as
// one for 31 February. A nil location means UTC.
func ParseSchedule(line string, location *time.Location) (*Schedule, error) {
	words := strings.Fields(line)
	if len(words) != 5 {
		return nil, fmt.Errorf("cron line %q does not have five fields", line)
	}
	var sets [5]uint64
	for i, field := range cronFields() {
		set, err := field.parse(words[i])
		if err != nil {
			return nil, fmt.Errorf("cron line %q: %w", line, err)
		}
		sets[i] = set
	}
	if location == nil {
		location = time.UTC
	}
	s := &Schedule{
		minutes: sets[0], hours: sets[1], days: sets[2], months: sets[3],
		weekdays:  sets[4]&0x7f | sets[4]>>7, // 7 is Sunday
		eitherDay: !strings.HasPrefix(words[2], "*") && !strings.HasPrefix(words[4], "*"),
		location:  location,
	}
	if !s.eitherDay && !s.matchesSomeDate() {
		return nil, fmt.Errorf("cron line %q never fires: no such day in any of its months", line)
	}
	return s, nil
}

func (f cronField) parse(text string) (uint64, error) {
	var set uint64
	for part := range strings.SplitSeq(text, ",") {
		one, err := f.parsePart(part)
		if err != nil {
			return 0, err
		}
		set |= one
	}
	return set, nil
}

// parsePart parses one item of a list, such as "1-5/2". In the result, bit n is set if the item matches the value n.
func (f cronField) parsePart(part string) (uint64, error) {
	span, stepText, stepped := strings.Cut(part, "/")
	step := 1
	if stepped {
		n, err := strconv.Atoi(stepText)
		if err != nil || n < 1 {
			return 0, fmt.Errorf("%s %q: the step after / must be a positive number", f.name, part)
		}
		step = n
	}
	low, high, err := f.parseSpan(span, stepped)
	if err != nil {
		return 0, err
	}
	var set uint64
	for v := low; v <= high; v += step {
		set |= 1 << v
	}
	return set, nil
}

// parseSpan returns the inclusive bounds of "*", a range or one value. If a step follows, one value begins a range that
// ends at the field's maximum.
func (f cronField) parseSpan(span string, stepped bool) (low, high int, err error) {
	if span == "*" {
		// In the day of week, 7 is only another name for 0.
		if f.max == 7 {
			return 0, 6, nil
		}
		return f.min, f.max, nil
	}
	from, to, isRange := strings.Cut(span, "-")
	low, err = f.value(from)
	switch {
	case err != nil:
		return 0, 0, err
	case isRange:
		high, err = f.value(to)
	case stepped:
		high = f.max
	default:
		high = low
	}
	if err != nil {
		return low, high, err
	}
	if high < low {
		return low, high, fmt.Errorf("%s range %q ends before it begins", f.name, span)
	}
	return low, high, nil
}

func (f cronField) value(text string) (int, error) {
	for i, name := range f.names {
		if strings.EqualFold(text, name) {
			return f.min + i, nil
		}
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("%s %q is neither a number nor *", f.name, text)
	}
	if n < f.min || n > f.max {
		return 0, fmt.Errorf("%s %d is not between %d and %d", f.name, n, f.min, f.max)
	}
	return n, nil
}

// matchesSomeDate reports whether any month of the schedule is long enough for its lowest day of month.
func (s *Schedule) matchesSomeDate() bool {
	longest := [13]int{0, 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31}
	first := bits.TrailingZeros64(s.days)
	for month := 1; month <= 12; month++ {
		if s.months&(1<<month) != 0 && first <= longest[month] {
			return true
		}
	}
	return false
}

// Next returns the first time after t at which the schedule fires, in the schedule's time zone.
func (s *Schedule) Next(t time.Time) time.Time {
	local := t.In(s.location)
	// Begin with the day before: if the clocks skip the last hour of that day, its times fire after midnight.
	year, month, day := local.AddDate(0, 0, -1).Date()
	// The rarest date is 29 February on a given weekday. It occurs at least once in 40 years.
	for offset := range 40 * 366 {
		date := time.Date(year, month, day+offset, 12, 0, 0, 0, time.UTC)
		if !s.matchesDay(date) {
			continue
		}
		if next := s.firstOn(date, t); !next.IsZero() {
			return next
		}
	}
	panic("spec: a valid schedule fires within 40 years")
}

func (s *Schedule) matchesDay(date time.Time) bool {
	if s.months&(1<<date.Month()) == 0 {
		return false
	}
	day := s.days&(1<<date.Day()) != 0
	weekday := s.weekdays&(1<<date.Weekday()) != 0
	if s.eitherDay {
		return day || weekday
	}
	return day && weekday
}

// firstOn returns the first time after t at which the schedule fires on a date, or the zero time. date is noon in UTC.
func (s *Schedule) firstOn(date, t time.Time) time.Time {
	const margin = 48 * time.Hour // exceeds the distance from date to any time of that day, in every time zone
	local := date.In(s.location)
	began, ends := local.ZoneBounds()
	changedRecently := !began.IsZero() && date.Sub(began) < margin
	changesSoon := !ends.IsZero() && ends.Sub(date) < margin
	if changedRecently || changesSoon {
		return s.firstNearTransition(date, t)
	}
	// The times of the day are in order, so the first one after t ends the search. A plan calls Next thousands of times.
	_, offset := local.Zone()
	midnight := date.Add(-12*time.Hour - time.Duration(offset)*time.Second)
	for hour := range 24 {
		start := midnight.Add(time.Duration(hour) * time.Hour)
		hasPassed := !start.Add(time.Hour).After(t)
		if s.hours&(1<<hour) == 0 || hasPassed {
			continue
		}
		for minute := range 60 {
			at := start.Add(time.Duration(minute) * time.Minute)
			if s.minutes&(1<<minute) != 0 && at.After(t) {
				return at.In(s.location)
			}
		}
	}
	return time.Time{}
}

// firstNearTransition is firstOn for a date on which the clocks may change. It compares all times of that day, because
// an earlier time on the clock can occur again after a later one.
func (s *Schedule) firstNearTransition(date, t time.Time) time.Time {
	var first time.Time
	for hour := range 24 {
		if s.hours&(1<<hour) == 0 {
			continue
		}
		for minute := range 60 {
			if s.minutes&(1<<minute) == 0 {
				continue
			}
			for _, at := range s.instants(date, hour, minute) {
				if at.After(t) && (first.IsZero() || at.Before(first)) {
					first = at
				}
			}
		}
	}
	return first
}

// instants returns the times at which the schedule fires for a date, hour and minute. There is exactly one, except at a
// daylight saving transition, where there can be zero or two.
func (s *Schedule) instants(date time.Time, hour, minute int) []time.Time {
	year, month, day := date.Date()
	wall := time.Date(year, month, day, hour, minute, 0, 0, time.UTC)
	// The same wall time with the offset of the day before and with that of the day after.
	withOffsetAt := func(t time.Time) time.Time {
		_, offset := t.In(s.location).Zone()
		return wall.Add(-time.Duration(offset) * time.Second).In(s.location)
	}
	before, after := withOffsetAt(wall.Add(-24*time.Hour)), withOffsetAt(wall.Add(24*time.Hour))
	matches := func(at time.Time) bool {
		return at.Hour() == hour && at.Minute() == minute && at.Day() == day
	}
	occursTwice := matches(before) && matches(after) && !before.Equal(after)
	switch {
	case occursTwice && s.hours == everyHour:
		return []time.Time{before, after}
	case matches(before):
		return []time.Time{before}
	case matches(after):
		return []time.Time{after}
	case s.hours == everyHour:
		return nil // the hours before and after the skipped one are 60 minutes apart
	default:
		transition, _ := before.ZoneBounds() // with the old offset, a skipped time falls after the transition
		return []time.Time{transition}
	}
}

// LoadTimezone returns an IANA time zone, such as UTC or Europe/Stockholm. It returns an error for an empty or unknown
// name, and for "Local", which differs between hosts.
func LoadTimezone(name string) (*time.Location, error) {
	if name == "" || strings.EqualFold(name, "local") {
		return nil, errors.New("the time zone must be a name of the IANA database, such as \"UTC\" or \"Europe/Stockholm\"")
	}
	location, err := time.LoadLocation(name)
	if err != nil {
		return nil, fmt.Errorf("unknown time zone %q; use a name of the IANA database, such as \"UTC\" or \"Europe/Stockholm\"", name)
	}
	return location, nil
}
