"""The unit for systemd."""

import configparser
import unittest
from pathlib import Path


class Unit(unittest.TestCase):
    def test_systemd_never_gives_up_on_a_node_that_fails_to_start(self) -> None:
        unit = configparser.ConfigParser(interpolation=None)
        unit.read(Path(__file__).resolve().parent.parent / "plimsoll.service")
        # In the section of the service, systemd would ignore this key.
        self.assertEqual(unit["Unit"]["StartLimitIntervalSec"], "0")
        self.assertEqual(unit["Service"]["Restart"], "on-failure")
        self.assertGreaterEqual(int(unit["Service"]["RestartSec"]), 1)
