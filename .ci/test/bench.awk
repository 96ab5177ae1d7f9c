# Prints the output of benchmarks with one heading per package, and times in readable units. Unexpected lines, such as
# failures and logs, pass through.
/^(goos|goarch|PASS|ok |\?)/ { next }
/^cpu:/ { if (!cpu++) print; next }
/^pkg:/ { print "\n" $2; next }
/^Benchmark.* ns\/op/ {
  name = $1; sub(/^Benchmark/, "", name); sub(/-[0-9]+$/, "", name)
  line = sprintf("  %-44s", name)
  for (i = 3; i < NF; i += 2) {
    value = $i; unit = $(i + 1)
    if (unit == "ns/op") {
      unit = "ns"
      if (value >= 1e9) { value /= 1e9; unit = "s" }
      else if (value >= 1e6) { value /= 1e6; unit = "ms" }
      else if (value >= 1e3) { value /= 1e3; unit = "us" }
      line = line sprintf(" %9.4g %-3s", value, unit)
    } else line = line sprintf("  %s %s", value, unit)
  }
  print line; next
}
{ print }
