"""Fits a line to a series with NumPy: /?y=1,3,5"""
from typing import Any

import numpy as np  # type: ignore[import-not-found, unused-ignore]


def handler(event: dict[str, Any], context: object) -> dict[str, float]:
    y = np.array(event.get('queryStringParameters', {}).get('y', '0,1').split(','), dtype=float)
    slope, intercept = np.polyfit(np.arange(len(y)), y, 1).round(6)
    return {'slope': float(slope), 'intercept': float(intercept)}
