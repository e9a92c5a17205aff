"""A drawing as a list of shapes, which `templates/drawing.html` writes as SVG."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

type Tag = Literal["text", "rect", "line", "circle"]


@dataclass(frozen=True, slots=True)
class Shape:
    """One SVG element."""

    tag: Tag
    attributes: dict[str, str | float]
    text: str
    tooltip: str


@dataclass(slots=True)
class Drawing:
    """Shapes in drawing order, and a label for screen readers."""

    label: str
    width: int
    height: int = 0
    shapes: list[Shape] = field(default_factory=list)

    def add(
        self, tag: Tag, text: str = "", *, tooltip: str = "", **attributes: str | float
    ) -> None:
        """Add a shape. Attribute names are Python's spelling of SVG's: `class_`, `stroke_width`."""
        named = {name.rstrip("_").replace("_", "-"): value for name, value in attributes.items()}
        self.shapes.append(Shape(tag, named, text, tooltip))

    def add_latency(
        self, x: float, y_of_ms: Callable[[float], float], p50_ms: float, p99_ms: float
    ) -> None:
        """Add a dot at the median, and a line from there to the 99th percentile."""
        p50, p99 = y_of_ms(p50_ms), y_of_ms(p99_ms)
        tooltip = f"{p50_ms:.1f} ms, {p99_ms:.1f} ms"
        self.add(
            "line", x1=x, x2=x, y1=p50, y2=p99, stroke="#a58bd6", stroke_width=2, tooltip=tooltip
        )
        self.add("circle", cx=x, cy=p50, r=2, fill="#5a3ea6")
