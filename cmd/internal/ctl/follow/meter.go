package follow

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// rateSpan is the time over which the recent rate is measured.
const rateSpan = 10 * time.Second

// rateMeter measures the throughput of one job phase. It uses the clock of the node that runs the job, so late or
// duplicate responses do not skew the rate. The zero value is ready to use.
type rateMeter struct {
	first   sample
	samples []sample // oldest first, covering rateSpan
}

// sample is the number of bytes processed at an offset from the start of the job.
type sample struct {
	at   time.Duration
	done pg.Bytes
}

// read adds a report, unless it is no newer than the last one. It keeps one sample that is at least rateSpan old, so
// that the samples cover the whole span.
func (m *rateMeter) read(r state.JobReport) {
	now := sample{r.For, r.Done}
	if len(m.samples) == 0 {
		m.first = now
	} else if last := m.samples[len(m.samples)-1]; now.at <= last.at {
		return
	} else if now.done < last.done { // the counter was reset
		*m = rateMeter{first: now}
	}
	m.samples = append(m.samples, now)
	for len(m.samples) > 2 && now.at-m.samples[1].at >= rateSpan {
		m.samples = m.samples[1:]
	}
}

// recent returns the rate over the last rateSpan in bytes per second, or zero if it is unknown.
func (m *rateMeter) recent() float64 {
	if len(m.samples) == 0 {
		return 0
	}
	return m.since(m.samples[0])
}

// mean returns the rate since the start of the phase in bytes per second.
func (m *rateMeter) mean() float64 { return m.since(m.first) }

// since returns the bytes per second from start to the last sample, or zero if less than a second lies between them.
func (m *rateMeter) since(start sample) float64 {
	if len(m.samples) == 0 {
		return 0
	}
	last := m.samples[len(m.samples)-1]
	span := last.at - start.at
	if span < time.Second {
		return 0
	}
	return float64(last.done-start.done) / span.Seconds()
}
