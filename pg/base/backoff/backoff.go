// Package backoff computes the delays of exponential backoff. It reads no clock and adds no jitter, so pure packages
// can use it. The retry libraries keep the attempt in a mutable object; the callers here derive it from their state.
package backoff

import "time"

// Delay returns first, doubled retry times, and at most limit. Retries are counted from zero; a negative number counts
// as zero. It does not overflow for any number of retries.
func Delay(first, limit time.Duration, retry int) time.Duration {
	retry = max(retry, 0)
	if first > limit>>retry {
		return limit
	}
	return first << retry
}
