package logs

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/rs/zerolog"
)

// Default is the level name that selects the level ramd was started with.
const Default = "default"

// synonyms maps level names used elsewhere, mainly by syslog, to zerolog's.
var synonyms = map[string]string{
	"warning": "warn", "notice": "info", "critical": "error", "alert": "error", "emergency": "error", "fatal": "error",
}

// ParseLevel returns the level with the given name, ignoring case. It returns an error for an unknown name.
func ParseLevel(name string) (zerolog.Level, error) {
	lower := strings.ToLower(strings.TrimSpace(name))
	if synonym, ok := synonyms[lower]; ok {
		lower = synonym
	}
	switch lower {
	case "trace", "debug", "info", "warn", "error":
		return zerolog.ParseLevel(lower)
	}
	return zerolog.NoLevel, fmt.Errorf("unknown log level %q: use trace, debug, info, warn or error", strings.TrimSpace(name))
}

// Levels holds the log level of each component. It is safe for concurrent use.
type Levels struct {
	initial zerolog.Level

	mu     sync.RWMutex // guards the fields below
	common zerolog.Level
	own    map[Component]zerolog.Level
}

func newLevels(name string) (*Levels, error) {
	level, err := ParseLevel(name)
	return &Levels{initial: level, common: level, own: map[Component]zerolog.Level{}}, err
}

// Check returns an error if the component or the level is unknown. An empty component means all components.
func Check(component, level string) error {
	if component != "" && !slices.Contains(Components, Component(component)) {
		return fmt.Errorf("ramd has no component %q: use one of %s", component, componentNames())
	}
	if level == Default {
		return nil
	}
	_, err := ParseLevel(level)
	return err
}

func componentNames() string {
	names := make([]string, len(Components))
	for i, c := range Components {
		names[i] = string(c)
	}
	return strings.Join(names, ", ")
}

// Set changes the level of a component, or of all components if component is empty. The name Default resets a single
// component to the common level, and all components to the startup level. Set returns the errors of Check.
func (l *Levels) Set(component, name string) error {
	if err := Check(component, name); err != nil {
		return err
	}
	level := l.initial
	if name != Default {
		level, _ = ParseLevel(name)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case component == "":
		l.common = level
		clear(l.own)
	case name == Default:
		delete(l.own, Component(component))
	default:
		l.own[Component(component)] = level
	}
	return nil
}

func (l *Levels) of(c Component) zerolog.Level {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if level, ok := l.own[c]; ok {
		return level
	}
	return l.common
}

// filter drops the lines of a component that are below its level. It implements zerolog.Hook.
type filter struct {
	levels    *Levels
	component Component
}

// Run implements zerolog.Hook.
func (f filter) Run(e *zerolog.Event, level zerolog.Level, _ string) {
	if level != zerolog.NoLevel && level < f.levels.of(f.component) {
		e.Discard()
	}
}
