"""The native module of rpds-py, on which jsonschema builds. These immutable collections copy their contents on each change."""
from collections.abc import Iterable, Iterator, Mapping, Set
from typing import Any

__all__ = ['HashTrieMap', 'HashTrieSet', 'List', 'Queue', 'Stack']


class HashTrieMap(Mapping[Any, Any]):
    __slots__ = '_items',

    def __init__(self, value: Any = None, **items: Any) -> None:
        self._items: dict[Any, Any] = dict(value or (), **items)

    @classmethod
    def convert(cls, value: Any) -> 'HashTrieMap':
        return value if isinstance(value, cls) else cls(value)

    @classmethod
    def fromkeys(cls, keys: Iterable[Any], val: Any = None) -> 'HashTrieMap':
        return cls(dict.fromkeys(keys, val))

    def __getitem__(self, key: Any) -> Any:
        return self._items[key]

    def __contains__(self, key: object) -> bool:
        return key in self._items

    def __iter__(self) -> Iterator[Any]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def __eq__(self, other: object) -> bool:
        return self._items == other._items if isinstance(other, HashTrieMap) else NotImplemented

    def __hash__(self) -> int:
        return hash(frozenset(self._items.items()))

    def __repr__(self) -> str:
        return f'HashTrieMap({self._items!r})'

    def get(self, key: Any, default: Any = None) -> Any:
        return self._items.get(key, default)

    def insert(self, key: Any, value: Any) -> 'HashTrieMap':
        return self.update({key: value})

    def update(self, *others: Any, **items: Any) -> 'HashTrieMap':
        result = HashTrieMap(self._items)
        for other in *others, items:
            result._items.update(other)
        return result

    def remove(self, key: Any) -> 'HashTrieMap':
        result = HashTrieMap(self._items)
        del result._items[key]
        return result

    def discard(self, key: Any) -> 'HashTrieMap':
        return self.remove(key) if key in self else self


class HashTrieSet(Set[Any]):
    __slots__ = '_items',

    def __init__(self, value: Iterable[Any] | None = None) -> None:
        self._items = frozenset(value or ())

    def __contains__(self, value: object) -> bool:
        return value in self._items

    def __iter__(self) -> Iterator[Any]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def __hash__(self) -> int:
        return hash(self._items)

    def __repr__(self) -> str:
        return f'HashTrieSet({{{", ".join(map(repr, self))}}})'

    def insert(self, value: Any) -> 'HashTrieSet':
        return self.update([value])

    def update(self, *others: Iterable[Any]) -> 'HashTrieSet':
        return HashTrieSet(self._items.union(*others))

    def remove(self, value: Any) -> 'HashTrieSet':
        if value not in self:
            raise KeyError(value)
        return self.discard(value)

    def discard(self, value: Any) -> 'HashTrieSet':
        return HashTrieSet(self._items - {value})

    union, intersection, difference, symmetric_difference = Set.__or__, Set.__and__, Set.__sub__, Set.__xor__


class Ordered:
    """Holds its elements in the order of iteration."""
    __slots__ = '_items',

    def __init__(self, *elements: Any) -> None:
        self._items = tuple(elements[0] if len(elements) == 1 else elements)

    def __class_getitem__(cls, element: object) -> type:
        return cls

    def __iter__(self) -> Iterator[Any]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def __eq__(self, other: object) -> bool:
        return self._items == other._items if isinstance(other, type(self)) else NotImplemented

    def __hash__(self) -> int:
        return hash(self._items)

    def __repr__(self) -> str:
        return f'{type(self).__name__}({list(self._items)!r})'

    def _split(self) -> tuple[Any, tuple[Any, ...]]:
        if not self._items:
            raise IndexError(f'the {type(self).__name__} is empty')
        return self._items[0], self._items[1:]


class List(Ordered):
    first = property(lambda self: self._split()[0])
    rest = property(lambda self: List(self._items[1:]))

    def __reversed__(self) -> 'List':
        return List(self._items[::-1])

    def push_front(self, value: Any) -> 'List':
        return List((value, *self._items))

    def drop_first(self) -> 'List':
        return List(self._split()[1])


class Queue(Ordered):
    peek = property(lambda self: self._split()[0])
    is_empty = property(lambda self: not self._items)

    def enqueue(self, value: Any) -> 'Queue':
        return Queue((*self._items, value))

    def dequeue(self) -> 'Queue':
        return Queue(self._split()[1])


class Stack(Ordered):
    def __init__(self, *elements: Any) -> None:
        super().__init__(*elements)
        self._items = self._items[::-1]

    def __repr__(self) -> str:
        return f'Stack({list(self._items[::-1])!r})'

    def peek(self) -> Any:
        return self._split()[0]

    def push(self, value: Any) -> 'Stack':
        return Stack((*self._items[::-1], value))

    def pop(self) -> 'Stack':
        return Stack(self._split()[1][::-1])
