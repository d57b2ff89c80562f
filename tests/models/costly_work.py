"""Work for a limited process. Each method ends by itself, even if the limits fail."""

import os
import time


class CostlyWork:
    def sleep(self, seconds: float) -> int:
        time.sleep(seconds)
        return os.getpid()

    def spin(self) -> int:
        return sum(range(300_000_000))

    def allocate(self) -> int:
        return len(b"x" * (200 << 20))

    def receive(self, signal: int) -> None:
        os.kill(os.getpid(), signal)
