"""Numbered records at a steady rate, and the checks around them.

write MB_PER_S STOP_FILE   prints records until the file exists
check COUNT                reads records, and fails unless each came exactly once
watch STOP_FILE HOST...    polls the brokers' metrics, and fails if a partition was below min ISR
"""

import http.client
import sys
import time
from pathlib import Path

RECORD_BYTES = 1000
NUMBER_DIGITS = 12
FILLING = b"x" * (RECORD_BYTES - NUMBER_DIGITS)
POLL_INTERVAL_S = 0.1
MAX_DURATION_S = 1800


def record(number: int) -> bytes:
    return b"%0*d%s\n" % (NUMBER_DIGITS, number, FILLING)


def write(mb_per_s: float, stop: Path) -> None:
    """Leaves the number of records beside the stop file, with the suffix `.count`."""
    per_s = mb_per_s * 1e6 / RECORD_BYTES
    step = max(1, int(per_s / 100))
    began, count, lag_s = time.monotonic(), 0, 0.0
    while not stop.exists() and time.monotonic() < began + MAX_DURATION_S:
        sys.stdout.buffer.write(b"".join(map(record, range(count, count + step))))
        sys.stdout.buffer.flush()
        count += step
        ahead_s = began + count / per_s - time.monotonic()
        lag_s = max(lag_s, -ahead_s)
        time.sleep(max(0, ahead_s))
    took_s = time.monotonic() - began
    stop.with_suffix(".count").write_text(str(count))
    print(
        f"sent {count} records in {took_s:.0f} s: {count * RECORD_BYTES / took_s / 1e6:.1f} MB/s, "
        f"at most {lag_s:.1f} s behind",
        file=sys.stderr,
    )


def check(count: int) -> None:
    seen, doubled = bytearray(count), 0
    for line in sys.stdin.buffer:
        number = int(line[:NUMBER_DIGITS])
        if number >= count or line != record(number):
            sys.exit(f"this record was never sent: {line[:40]!r}")
        doubled += seen[number]
        seen[number] = 1
    lost = seen.count(0)
    print(f"of {count} records, {lost} are lost and {doubled} doubled")
    if lost or doubled or not count:
        sys.exit(1)


def gauges(host: str) -> tuple[float, float] | None:
    """Returns the partitions that are under-replicated and below min ISR, if the broker runs."""
    connection = http.client.HTTPConnection(host, 7173, timeout=0.5)
    try:
        connection.request("GET", "/metrics")
        response = connection.getresponse()
        lines = response.read().decode().splitlines()
    except OSError, http.client.HTTPException:
        return None
    finally:
        connection.close()
    if response.status == http.client.SERVICE_UNAVAILABLE:
        return None
    values = dict(line.split(" ", 1) for line in lines)
    return (
        float(values["tidelog_under_replicated_partitions"]),
        float(values["tidelog_under_min_isr_partitions"]),
    )


def watch(stop: Path, hosts: list[str]) -> None:
    samples: list[tuple[float, float]] = []
    end = time.monotonic() + MAX_DURATION_S
    while not stop.exists() and time.monotonic() < end:
        samples.extend(filter(None, map(gauges, hosts)))
        time.sleep(POLL_INTERVAL_S)
    shrunk = sum(under_replicated > 0 for under_replicated, _ in samples)
    below = sum(below_min > 0 for _, below_min in samples)
    print(
        f"of {len(samples)} samples, {shrunk} were under-replicated and {below} below min ISR"
    )
    # A watch that saw no broker leave its ISRs proves nothing.
    if below or not shrunk:
        sys.exit(1)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["write", rate, stop_file]:
            write(float(rate), Path(stop_file))
        case ["check", records]:
            check(int(records))
        case ["watch", stop_file, *brokers]:
            watch(Path(stop_file), brokers)
        case _:
            sys.exit(__doc__)
