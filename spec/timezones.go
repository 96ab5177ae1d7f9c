package spec

// The time zone database is embedded for hosts that lack one, so that a schedule is valid on all nodes or on none.
import _ "time/tzdata"
