package wal

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// placeholderHistory is a history file without entries.
const placeholderHistory = "# ram has skipped this timeline\n"

// skippedBefore returns the unused timeline numbers that directly precede a history file, in descending order. There are
// none for other files, or if the destination is a repository.
func (s *sender) skippedBefore(ctx context.Context, file string) (skipped []pg.Timeline, err error) {
	f, _ := pg.ParseWALFile(file)
	if s.target != nil || f.Kind != pg.TimelineHistoryFile {
		return nil, nil
	}
	err = s.source.use(ctx, func(r *cachedRepository) error {
		all, err := readHistories(ctx, r.Repository)
		for t := f.Timeline - 1; t > 1; t-- {
			// A number is in use if a history file mentions it, or if its own file exists but is unreadable.
			if _, used := all.origins[t]; used || all.unreadable[t] != nil {
				break
			}
			skipped = append(skipped, t)
		}
		return err
	})
	return skipped, err
}

// withSkipped returns the position that records the result of skippedBefore for a file that has been sent. The
// placeholders follow that file, in descending order, so that PostgreSQL's search never ends at one of them.
func (s *sender) withSkipped(p position, file string, skipped []pg.Timeline) position {
	for _, t := range skipped {
		name := t.HistoryFileName()
		switch {
		case name < p.From:
			// Another archive may have sent the command a real file, and one would replace or block the other. The old
			// site of a takeover cannot do that from this archive, which it no longer owns.
			p.Jump = incident{file, time.Now()}
		case p.lacks(s.destination, name):
			// The name counts as received from now on, so that a real file of that name is never sent too. The size
			// matters only for segments.
			p = p.with(name, 0)
			p.Placeholders = append(slices.Clip(p.Placeholders), name)
		}
	}
	return p
}

// sendPlaceholder sends the first of the position's placeholders.
func (s *sender) sendPlaceholder(ctx context.Context) error {
	name := s.position.Placeholders[0]
	defer s.cleanUp(ctx)
	if err := s.prepareDir(); err != nil {
		return err
	}
	if err := s.cfg.User.WriteFile(filepath.Join(s.dir(), name), []byte(placeholderHistory)); err != nil {
		return err
	}
	if err := s.deliver(ctx, name); err != nil {
		return fmt.Errorf("send %s, the placeholder of a skipped timeline: %w; if the command has another file of that "+
			"name, move that away", name, err)
	}
	s.mu.Lock()
	s.position.Placeholders = s.position.Placeholders[1:]
	s.mu.Unlock()
	s.unsaved = true
	return s.save(ctx)
}
