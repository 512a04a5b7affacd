package main

// registration is the leased key of one run of the program, like registry.py, ephemeral_key.py,
// lease.py and own_check.py.
type registration struct {
	*instance
	key       []byte
	value     []byte
	isStopped bool

	lease        int64
	writtenLease int64   // The lease with which the key was last written.
	expiredLease int64   // The last lease that was counted as expired.
	expiresAt    float64 // When the lease counts as lost.
	renewAt      float64
	reportDueAt  float64 // Until when the renewal is left to a report.

	reported         signal
	reportedRevision int64 // The key's revision in the response to a report, until restore takes it.

	healthLease   int64 // The lease with which the health result was published.
	healthDueAt   float64
	healthChanged signal
}

// registrar returns the origin of the calls that begin and end a registration.
func registrar() origin {
	if client.IsCurrent {
		return background
	}
	return foreground
}

func (i *instance) register() failure {
	r := &registration{
		instance:      i,
		key:           []byte("services/" + i.name()),
		reportDueAt:   now() + client.ReportWait*client.TTL,
		reported:      newSignal(),
		healthChanged: newSignal(),
	}
	r.value = r.encodeValue(false)
	if result := r.grant(registrar()); result != none {
		return result
	}
	if result := r.call(registrar(), putPath, r.put(r.lease), nil); result != none {
		r.revoke(registrar(), r.lease)
		return result
	}
	r.writtenLease, i.registration = r.lease, r
	r.spawn(r.keep)
	r.spawn(r.restore)
	r.spawn(r.reportHealth)
	return none
}

func (r *registration) encodeValue(isDraining bool) []byte {
	return encode(struct {
		Address  string `json:"address"`
		Health   string `json:"health"`
		Draining bool   `json:"draining,omitzero"`
	}{r.source.String() + ":1", "/", isDraining})
}

func (r *registration) call(from origin, path string, request, reply any) failure {
	return r.invoke(from, path, request, reply, client.TimeoutSeconds)
}

func (r *registration) put(lease int64) object {
	return object{"key": r.key, "value": r.value, "lease": lease}
}

func (r *registration) putIf(from origin, compare object, lease int64) failure {
	compare["key"] = r.key
	request := object{"compare": []object{compare}, "success": []object{{"request_put": r.put(lease)}}}
	return r.call(from, txnPath, request, nil)
}

func (r *registration) putIfMissing(from origin, lease int64) failure {
	return r.putIf(from, object{"target": "CREATE", "create_revision": 0}, lease)
}

// read returns the key's revision, or 0 if it is missing. In that case, it also reads the history.
func (r *registration) read(path string) (int64, failure) {
	request := object{"key": r.key}
	if path == txnPath {
		request = object{"success": []object{{"request_range": request}}}
	}
	var reply readResponse
	if result := r.call(background, path, request, &reply); result != none || r.isStopped {
		return 0, result
	}
	if revision := reply.modRevision(); revision != 0 {
		return revision, none
	}
	r.noteExpiry(r.writtenLease)
	if result := r.call(background, historyPath, object{"key": r.key, "reveal": true}, nil); result.isTransient() {
		return 0, result
	}
	return 0, none
}

// noteExpiry counts each lease that the cluster has expired under a running instance once.
func (r *registration) noteExpiry(lease int64) {
	if lease != r.expiredLease && !r.isStopped {
		r.expiredLease = lease
		record("expired")
	}
}

// --- The lease ---

func (r *registration) isLost() bool { return now() >= r.expiresAt }

func (r *registration) renewed(sent float64) {
	r.expiresAt = sent + client.TTL*(1-client.Reserve)
	r.renewAt = sent + client.TTL/client.RenewalsPerTTL
}

// grant gets a lease, and gets another if the first took half of its TTL.
func (r *registration) grant(from origin) failure {
	for range 2 {
		var granted leaseResponse
		sent := now()
		if result := r.call(from, grantPath, object{"TTL": client.TTL}, &granted); result != none {
			return result
		}
		r.lease = granted.ID
		if r.renewed(sent); now()-sent < client.TTL/2 {
			break
		}
	}
	return none
}

func (r *registration) revoke(from origin, lease int64) failure {
	return r.invoke(from, revokePath, object{"ID": lease}, nil, min(client.TTL, client.TimeoutSeconds))
}

func (r *registration) keepAlive(seconds float64) failure {
	var reply keepAliveResponse
	sent, lease := now(), r.lease
	switch result := r.invoke(background, keepAlivePath, object{"ID": lease}, &reply, seconds); {
	case result != none:
		return result
	case reply.Result == nil:
		return unavailable
	case reply.Result.TTL <= 0:
		r.noteExpiry(lease)
		return leaseNotFound
	}
	r.renewed(sent)
	return none
}

// renewal returns the part of a report that renews the registration.
func (r *registration) renewal() *renewal {
	if r.isStopped || r.lease != r.writtenLease {
		return nil
	}
	if r.healthLease == r.lease && now() >= r.healthDueAt {
		return &renewal{r.key, r.lease, "passing"}
	}
	return &renewal{Key: r.key, Lease: r.lease}
}

func (r *registration) onRenewal(sent float64, request renewal, result renewalResult) {
	if request.Lease != r.lease {
		return
	}
	if result.TTL == 0 {
		r.reportDueAt = 0
		return
	}
	wait := client.ReportWait
	if result.Overloaded || r.slowness > 1 {
		wait = client.OverloadedReportWait
	}
	r.reportDueAt = sent + wait*client.TTL
	if sent+client.TTL*(1-client.Reserve) > r.expiresAt {
		r.renewed(sent)
	}
	if request.Health != "" {
		r.healthDueAt = now() + client.HealthRenewalSeconds
		if !result.HasHealth {
			r.healthDueAt = -never
			r.healthChanged.set()
		}
	}
	r.reportedRevision = result.ModRevision
	r.reported.set()
	if result.ModRevision != 0 {
		counters.recordRenewal(r.renewedAt, sent)
		r.renewedAt = sent
	}
}

// renewUntilLost sends a keep-alive whenever the reports have not renewed the lease in time.
func (r *registration) renewUntilLost() {
	for !r.isStopped {
		if due := max(min(r.renewAt, r.expiresAt), r.reportDueAt); due > now() {
			r.sleep(due - now())
			continue
		}
		if r.isLost() {
			return
		}
		switch r.keepAlive(r.expiresAt - now()) {
		case none:
		case leaseNotFound:
			return
		default:
			r.renewAt = now() + r.jitter(min(client.RenewalPauseSeconds, client.TTL/10), client.TTL/10)
		}
	}
}

func (r *registration) keep() {
	for r.renewUntilLost(); !r.isStopped; r.renewUntilLost() {
		record("late")
		for {
			r.expiresAt = 0
			r.sleep(r.jitter(client.RestoreSeconds, never))
			if r.isStopped || r.establish() == none {
				break
			}
		}
		r.healthChanged.set()
	}
}

// establish resumes or replaces a lease that counts as lost, and writes the key again.
func (r *registration) establish() failure {
	result := leaseNotFound
	if r.lease == r.writtenLease {
		result = r.keepAlive(client.TTL * (1 - client.Reserve))
	}
	if result != none && !result.isTransient() {
		result = r.grant(background)
	}
	if result == none {
		result = r.publishHealth()
	}
	if result != none {
		return result
	}
	revision, result := r.read(txnPath)
	if result != none || r.isStopped {
		return result
	}
	if result = r.putIf(background, object{"target": "MOD", "mod_revision": revision}, r.lease); result == none {
		r.writtenLease = r.lease
	}
	return result
}

// --- The key and the health result ---

// restore reads the key whenever a report shows another revision, and writes it if it is missing.
func (r *registration) restore() {
	path := rangePath
	if !client.IsCurrent {
		path = txnPath
	}
	for r.sleep(client.RestoreSeconds); !r.isStopped; {
		lease := r.writtenLease
		revision, result := r.read(path)
		if result == none && revision == 0 && !r.isStopped {
			result = r.putIfMissing(background, lease)
		}
		if result != none {
			r.sleep(r.jitter(client.RestoreSeconds, never))
			continue
		}
		for isSame := true; isSame && !r.isStopped; {
			r.wait(r.reported, client.TTL)
			isSame = r.reportedRevision != 0 && r.reportedRevision == revision
			r.reportedRevision = 0
		}
	}
}

func (r *registration) publishHealth() failure {
	lease := r.lease
	if result := r.call(background, healthPath, object{"key": r.key, "lease": lease}, nil); result.isTransient() {
		return result
	}
	r.healthLease, r.healthDueAt = lease, now()+client.HealthRenewalSeconds
	return none
}

// reportHealth publishes the health result if the reports have not renewed it in time.
func (r *registration) reportHealth() {
	for r.sleep(client.HealthPollSeconds); !r.isStopped; r.sleep(client.HealthPollSeconds) {
		switch left := r.healthDueAt + client.HealthRenewalSeconds - now(); {
		case r.isLost():
			r.wait(r.healthChanged, client.RestoreSeconds)
		case r.healthLease != r.lease || left <= 0:
			r.publishHealth()
		default:
			r.wait(r.healthChanged, left)
		}
	}
}
