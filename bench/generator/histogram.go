package main

import (
	"math/bits"
	"time"
)

const (
	// Below 256 us, each microsecond has a bucket. Above that, each power of two has 128 buckets,
	// which keeps the error below 1%.
	subBits    = 7
	subBuckets = 1 << subBits
	buckets    = (40 - subBits) * subBuckets
)

// histogram records millions of durations in little memory.
type histogram struct {
	counts [buckets]int64
	total  int64
	max    time.Duration
}

func (h *histogram) add(took time.Duration) {
	h.counts[bucket(took.Microseconds())]++
	h.total++
	if took > h.max {
		h.max = took
	}
}

func bucket(us int64) int {
	if us < 0 {
		us = 0
	}
	shift := max(bits.Len64(uint64(us))-subBits-1, 0)
	got := shift<<subBits + int(us>>shift)
	if got >= buckets {
		return buckets - 1
	}
	return got
}

// upper returns a bucket's largest value in microseconds, so percentiles are never understated.
func upper(bucket int) int64 {
	shift := max(bucket>>subBits-1, 0)
	return (int64(bucket-shift<<subBits)+1)<<shift - 1
}

// latency is the reported form of a histogram, in microseconds.
type latency struct {
	Count    int64     `json:"count"`
	MaxUs    int64     `json:"max_us"`
	Percents []float64 `json:"percents"`
	// ValuesUs holds the value at each percentile.
	ValuesUs []int64 `json:"values_us"`
}

func (h *histogram) report() latency {
	got := latency{Count: h.total, MaxUs: h.max.Microseconds(), Percents: percents()}
	var below int64
	at := 0
	for _, percent := range got.Percents {
		rank := h.rank(percent)
		for at < buckets && below+h.counts[at] < rank {
			below += h.counts[at]
			at++
		}
		value := int64(0)
		if h.total > 0 {
			value = upper(at)
		}
		if value > got.MaxUs {
			value = got.MaxUs
		}
		got.ValuesUs = append(got.ValuesUs, value)
	}
	return got
}

// rank returns the 1-based nearest rank of a percentile.
func (h *histogram) rank(percent float64) int64 {
	// Use hundredths of a percent; otherwise 99.9% of 1,000 is 999.0000001 and rounds up.
	parts := int64(percent*100 + 0.5)
	rank := (h.total*parts + 9_999) / 10_000
	if rank < 1 {
		return 1
	}
	return rank
}

func percents() []float64 {
	var got []float64
	for percent := 1; percent < 100; percent++ {
		got = append(got, float64(percent))
	}
	return append(got, 99.5, 99.9, 99.95, 99.99)
}
