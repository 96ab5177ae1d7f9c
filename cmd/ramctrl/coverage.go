//go:build coverage

package main

import _ "github.com/ramhq/ram/testscripts/harness/coverage/counters" // only for make coverage
