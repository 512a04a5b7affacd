package main

// leave drains and deregisters the instance, like registrar.py and drain.py.
func (r *registration) leave() {
	if !r.isLost() {
		r.readManualDrain()
		r.drain(now() + client.DrainSeconds)
	}
	lease, isLost := r.lease, r.isLost() || r.lease != r.writtenLease
	r.value, r.isStopped = r.encodeValue(true), true
	result := r.revoke(registrar(), lease)
	if result == leaseNotFound && isLost && lease != r.expiredLease {
		record("expired")
	}
	if r.finishDeregistration(registrar(), result, isLost) {
		return
	}
	r.spawn(func() {
		for isDone := false; !isDone; {
			r.sleep(r.jitter(client.RegisterSeconds, never))
			isDone = r.finishDeregistration(background, r.revoke(background, lease), true)
		}
	})
}

func (r *registration) readManualDrain() {
	r.invoke(registrar(), rangePath, object{"key": r.key}, nil, client.DrainReadSeconds)
}

// drain marks the key, and waits for the status of the gateways, of which there are none.
func (r *registration) drain(until float64) {
	r.value = r.encodeValue(true)
	lease := r.lease
	if result := r.invoke(registrar(), putPath, r.put(lease), nil, until-now()); result != none {
		if result == leaseNotFound {
			r.noteExpiry(lease)
		}
		return
	}
	path := rangePath
	request := object{"key": []byte("gateway/members/"), "range_end": []byte("gateway/members0"), "limit": 1000}
	for {
		result := r.call(registrar(), path, request, nil)
		if result == rejected && path == rangePath {
			path, request = drainPath, object{"key": r.key}
			continue
		}
		if result == none || now() >= until {
			break
		}
		r.sleep(client.DrainPollSeconds)
	}
	r.readManualDrain()
}

// finishDeregistration follows a revocation, and returns false if that must be repeated. Gateways
// may keep an expired instance, so its key is written once more, as draining.
func (r *registration) finishDeregistration(from origin, revoked failure, isLost bool) bool {
	if revoked != leaseNotFound && (revoked != none || !isLost) {
		return !revoked.isTransient()
	}
	var granted leaseResponse
	result := r.call(from, grantPath, object{"TTL": min(client.TTL, client.TimeoutSeconds)}, &granted)
	if result == none {
		result = r.putIfMissing(from, granted.ID)
	}
	if result == none {
		result = r.revoke(from, granted.ID)
	}
	return !result.isTransient()
}
