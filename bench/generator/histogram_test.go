package main

import (
	"testing"
	"time"
)

func TestBucketsAreContiguousAndNarrow(t *testing.T) {
	last := -1
	for us := range int64(1 << 20) {
		at := bucket(us)
		if at != last && at != last+1 {
			t.Fatalf("%d us: bucket %d after %d", us, at, last)
		}
		last = at
		if high := upper(at); high < us || float64(high-us) > float64(us)/subBuckets {
			t.Fatalf("%d us are reported as %d", us, high)
		}
	}
	if got := bucket(1 << 60); got != buckets-1 {
		t.Errorf("beyond the last bucket: %d", got)
	}
}

func TestPercentilesUseTheNearestRank(t *testing.T) {
	var h histogram
	for ms := 1; ms <= 100; ms++ {
		h.add(time.Duration(ms) * time.Microsecond)
	}
	got := h.report()
	for at, percent := range got.Percents {
		want := int64(percent + 0.99)
		if got.ValuesUs[at] != want {
			t.Errorf("%v %%: %d us, not %d", percent, got.ValuesUs[at], want)
		}
	}
	if got.MaxUs != 100 || got.Count != 100 {
		t.Errorf("max %d, count %d", got.MaxUs, got.Count)
	}
}

func TestAPercentileIsNeverAboveTheMaximum(t *testing.T) {
	var h histogram
	h.add(100_001 * time.Microsecond)
	for _, value := range h.report().ValuesUs {
		if value != 100_001 {
			t.Errorf("%d us", value)
		}
	}
}

func TestAnEmptyHistogramHasZeros(t *testing.T) {
	var h histogram
	got := h.report()
	if got.Count != 0 || len(got.ValuesUs) != len(got.Percents) || got.ValuesUs[50] != 0 {
		t.Errorf("%+v", got)
	}
}
